/** Builds parameterised SQL statements for any client. */

export type SqlDialect = 'postgres' | 'mysql' | 'sqlite'
const DIALECTS: readonly SqlDialect[] = ['postgres', 'mysql', 'sqlite']

/** A parameterised statement. */
export interface Statement {
  /** The SQL text. Placeholders are `$1`, `$2`, ... for PostgreSQL and `?` otherwise, each used once and in order. */
  readonly sql: string
  // biome-ignore lint/suspicious/noExplicitAny: every client has its own parameter type
  readonly params: any[]
  /** The text around the params, for a template tag: `sql(strings as TemplateStringsArray, ...params)`. */
  readonly strings: readonly string[]
}

/** Executes one statement with your database client and returns the client's result unchanged. */
export type Run = (statement: Statement) => unknown

/** A piece of SQL with its parameters. */
class Fragment {
  readonly strings: readonly string[]
  readonly params: readonly unknown[]
  constructor(strings: readonly string[], params: readonly unknown[]) {
    this.strings = strings
    this.params = params
  }
}

export type { Fragment }

/** A template tag that inlines fragments and turns all other values into parameters. */
export function sql(texts: TemplateStringsArray, ...values: unknown[]): Fragment {
  const strings: string[] = []
  const params: unknown[] = []
  // Every guarded write calls this function many times, so the loop avoids temporary arrays.
  let last = texts[0] ?? ''
  for (let index = 0; index < values.length; index++) {
    const value = values[index]
    if (value instanceof Fragment) {
      last += value.strings[0]
      for (let at = 0; at < value.params.length; at++) {
        strings.push(last)
        params.push(value.params[at])
        last = value.strings[at + 1] ?? ''
      }
    } else {
      strings.push(last)
      params.push(value)
      last = ''
    }
    last += texts[index + 1] ?? ''
  }
  strings.push(last)
  return new Fragment(strings, params)
}

export const text = (source: string): Fragment => new Fragment([source], [])

export function list(parts: readonly Fragment[], separator: string): Fragment {
  const texts = ['', ...Array<string>(parts.length - 1).fill(separator), '']
  return sql(texts as unknown as TemplateStringsArray, ...parts)
}

/** Quotes and escapes an identifier. */
export function quoteName(dialect: SqlDialect, name: string): string {
  const quote = dialect === 'mysql' ? '`' : '"'
  return `${quote}${name.replaceAll(quote, quote + quote)}${quote}`
}

export function toStatement(dialect: SqlDialect, { strings, params }: Fragment): Statement {
  const placeholder = (number: number) => (dialect === 'postgres' ? `$${number}` : '?')
  const sql = strings.reduce((all, next, number) => `${all}${placeholder(number)}${next}`)
  return { sql, params: [...params], strings: Object.defineProperty([...strings], 'raw', { value: strings }) }
}

/** Returns a statement that has no parameters. */
export const plainStatement = (source: string): Statement => toStatement('postgres', text(source))

export function checkDialect(value: unknown): asserts value is SqlDialect {
  if (!DIALECTS.includes(value as SqlDialect))
    throw new TypeError(
      `dialect must be one of ${DIALECTS.join(', ')}, but got ${JSON.stringify(value) ?? typeof value}`,
    )
}
