/** The findings of `probe()` and `holdfast doctor`. They change nothing on the server. */
import type { Finding } from '../../store.js'
import { judgeCollection } from './collection.js'
import { CODES, type Commands, codeOf } from './commands.js'

export const TTL_INDEX = { name: 'deleteAfter_1', key: { deleteAfter: 1 }, expireAfterSeconds: 0 }

interface Index {
  readonly key: object
  readonly expireAfterSeconds?: number
}

interface Hello {
  readonly setName?: string
  readonly msg?: string
  readonly secondary?: boolean
  readonly arbiters?: readonly string[]
}

interface Privilege {
  readonly resource: { readonly db?: string; readonly collection?: string; readonly anyResource?: boolean }
  readonly actions: readonly string[]
}

interface Login {
  readonly authInfo: { readonly authenticatedUsers: unknown[]; readonly authenticatedUserPrivileges: Privilege[] }
}

export const indexAdvice = (collection: string): string =>
  `run db.getCollection(${JSON.stringify(collection)}).createIndex({ deleteAfter: 1 }, { expireAfterSeconds: 0 })`

export async function hasTtlIndex(commands: Commands, collection: string, signal: AbortSignal): Promise<boolean> {
  const { cursor } = await commands.send<{ cursor: { firstBatch: Index[] } }>({ listIndexes: collection }, signal)
  return cursor.firstBatch.some((index) => 'deleteAfter' in index.key && index.expireAfterSeconds !== undefined)
}

export async function findProblems(
  commands: Commands,
  database: string,
  collection: string,
  signal: AbortSignal,
): Promise<Finding[]> {
  const [hello, login, isIndexed, verdict] = await Promise.all([
    commands.send<Hello>({ hello: 1 }, signal),
    // The strict Stable API does not have this command.
    commands.send<Login>({ connectionStatus: 1, showPrivileges: true }, signal).catch(() => undefined),
    hasTtlIndex(commands, collection, signal).catch((error) =>
      codeOf(error) === CODES.noCollection ? 'new' : 'unknown',
    ),
    judgeCollection(commands, database, collection, signal),
  ])
  const applies = ({ resource }: Privilege) =>
    resource.anyResource ||
    (['', database].includes(resource.db ?? '.') && ['', collection].includes(resource.collection ?? '.'))
  const actions = login?.authInfo.authenticatedUserPrivileges.filter(applies).flatMap((each) => each.actions) ?? []
  const lacks = (action: string) =>
    Boolean(login?.authInfo.authenticatedUsers.length) && !actions.includes(action) && !actions.includes('anyAction')
  const missing = ['insert', 'update'].filter(lacks)
  const findings: Finding[] = verdict ? [verdict] : []
  const add = (level: Finding['level'], message: string) => findings.push({ level, message })
  if (missing.length > 0)
    add(
      'warning',
      `the user may not ${missing.join(' or ')} in ${database}.${collection}, so it cannot hold leases; ` +
        'grant the readWrite role',
    )
  if (isIndexed === false || (isIndexed === 'new' && lacks('createIndex')))
    add(
      'warning',
      `${database}.${collection} has no TTL index, so unused entries accumulate; ${indexAdvice(collection)}`,
    )
  if (hello.secondary)
    add(
      'warning',
      'the client is connected directly to a secondary, which grants no leases and can show outdated holders; ' +
        'remove directConnection',
    )
  if (hello.arbiters?.length)
    add(
      'warning',
      'the replica set has an arbiter, which cannot acknowledge writes, so the loss of one other member can stop ' +
        'all leases; replace it with a member that holds data',
    )
  if (hello.setName === undefined && hello.msg !== 'isdbgrid')
    add('info', 'the server is standalone, so leases are unavailable while it is down; a replica set fails over')
  return findings
}
