/**
 * Sends statements on a borrowed connection. The server waits for a locked table before it evaluates any part of a
 * statement, so the lock timeout has to come first. Only a message without parameters can carry both.
 */

import { sha256 } from '../../shared/key-hash.js'
import { isPreparedStatementError } from '../poolers.js'
import { array, SET_LOCK_TIMEOUT } from './statements.js'

interface Client {
  query(text: string, values?: string[]): Promise<unknown>
}

export type Send = (client: Client, text: string, values: string[]) => Promise<unknown>

type Results = { readonly rows: { readonly names?: string }[] }[]

/** Lists of hexadecimal strings and numbers need no escaping. */
const canInline = (values: string[]): boolean => values.length > 0 && values.every((each) => /^[0-9a-f,.]*$/.test(each))

const replaceParameters = (text: string, replace: (index: number) => string): string =>
  text.replace(/"[^"]*"|\$(\d+)/g, (match, n?: string) => (n ? replace(Number(n) - 1) : match))

const inline = (text: string, values: string[]): string => replaceParameters(text, (index) => `'${values[index]}'`)

/** `columns` are selected along with the lock timeout. */
const sendMessage = (client: Client, text: string, ...columns: string[]): Promise<Results> =>
  client.query(`select ${[SET_LOCK_TIMEOUT, ...columns].join(', ')}; ${text}`) as Promise<Results>

const rowsOf = (results: Results): unknown[] => results.slice(1).flatMap(({ rows }) => rows)

export const sendUnprepared: Send = async (client, text, values) =>
  canInline(values) ? rowsOf(await sendMessage(client, inline(text, values))) : client.query(text, values)

/** A plan that was made for an empty table must use the index, because it is kept while the table grows. */
const PLAN_SETTINGS = Object.entries({ plan_cache_mode: 'force_generic_plan', enable_seqscan: 'off', jit: 'off' }).map(
  ([name, value]) => `set_config('${name}', '${value}', true)`,
)
const LIST_PREPARED = `(select string_agg(name, ' ') from pg_prepared_statements where name ~ '^holdfast_') as names`

/** One plan suits all values of such a statement. Listing and pruning are rare, and their plans depend on the table. */
const findsRowsById = (text: string): boolean => text.includes(array(1)) || text.includes('where id = decode($1')

interface Prepared {
  /** A hash of the text, so that it means the same in every session and in every version. */
  readonly name: string
  readonly text: string
  /** The position of each parameter among the values of the message. */
  readonly indexes: readonly number[]
}

const splitMessage = (message: string): Prepared[] =>
  (message.match(/(?:"[^"]*"|[^";])+/g) ?? []).map((statement) => {
    const indexes: number[] = []
    const text = replaceParameters(statement, (index) => `$${indexes.indexOf(index) + 1 || indexes.push(index)}`)
    return { name: `holdfast_${sha256(text).slice(0, 32)}`, text, indexes }
  })

/** The names that each session has, if they are known. Behind a transaction pooler, the session keeps `changing`. */
const sessions = new WeakMap<Client, Set<string> | 'changing'>()

/** Returns a `Send` that prepares a statement in the message that first executes it. */
export function preparingSender(): Send {
  const messages = new Map<string, Prepared[]>()
  return async (client, text, values) => {
    const names = sessions.get(client)
    if (names === 'changing' || !findsRowsById(text) || !canInline(values)) return sendUnprepared(client, text, values)
    if (!names) {
      const results = await sendMessage(client, inline(text, values), LIST_PREPARED)
      sessions.set(client, new Set(results[0]?.rows[0]?.names?.split(' ')))
      return rowsOf(results)
    }
    const statements = messages.get(text) ?? splitMessage(text)
    messages.set(text, statements)
    const commands = statements.map((statement) => execute(statement, values, names.has(statement.name)))
    try {
      const results = await sendMessage(client, commands.join('; '), ...PLAN_SETTINGS)
      for (const { name } of statements) names.add(name)
      return rowsOf(results)
    } catch (error) {
      // The server has rolled back the whole message, except for any PREPARE that it had reached.
      sessions.delete(client)
      if (!isPreparedStatementError(error)) throw error
      sessions.set(client, 'changing')
      return sendUnprepared(client, text, values)
    }
  }
}

function execute({ name, text, indexes }: Prepared, values: string[], isPrepared: boolean): string {
  const list = indexes.map((index) => `'${values[index]}'`).join(', ')
  return `${isPrepared ? '' : `prepare ${name} as ${text}; `}execute ${name}${list && `(${list})`}`
}
