/**
 * Some drivers, such as `@photostructure/sqlite`, cut a bound string at its first NUL, so the store would lease another
 * key. For those, such a string is bound as bytes and cast to text. The store's SQL has `?` only as a placeholder.
 */
import type { Connection, Statement, Value } from './driver.js'

const hasNul = (value: Value | undefined): value is string => typeof value === 'string' && value.includes('\0')

export function keepingNul(connection: Connection): Connection {
  let cutsText: boolean | undefined

  function execute(sql: string, statement: Statement, method: keyof Statement, values: Value[]): unknown {
    if (!values.some(hasNul)) return statement[method](...values)
    cutsText ??= connection.prepare("SELECT 1 WHERE ? = ''").get('\0') !== undefined
    if (!cutsText) return statement[method](...values)
    let index = 0
    const withCasts = sql.replaceAll('?', () => (hasNul(values[index++]) ? 'CAST(? AS TEXT)' : '?'))
    const bytes = values.map((value) => (hasNul(value) ? Buffer.from(value) : value))
    return connection.prepare(withCasts)[method](...(bytes as Value[]))
  }

  return {
    prepare(sql) {
      const statement = connection.prepare(sql)
      return {
        get: (...values) => execute(sql, statement, 'get', values),
        all: (...values) => execute(sql, statement, 'all', values) as unknown[],
        run: (...values) => execute(sql, statement, 'run', values),
      }
    },
    exec: (sql) => connection.exec(sql),
    close: () => connection.close(),
  }
}
