/** The items are described in `docs/internals/stores/cas.md`. */
import { type Environment, systemEnvironment } from '../../runtime/environment.js'
import type { Key } from '../../store.js'
import type { CasBackend, CasRead } from '../cas/backend.js'
import { checkTable, checkTimeToLive, explainKeys, LEGACY_GLOBAL } from './check.js'
import { isKeyMismatch } from './errors.js'
import { type Layout, primaryKey } from './layout.js'
import { type Item, listEntries, toEntry } from './listing.js'
import { type DynamodbClientLike, Requests, type Sdk } from './requests.js'

/** A store that has created this many items checks that something will delete them. */
const GROWTH = { items: 100, timeoutMs: 10_000 }

export function dynamodbBackend(
  client: DynamodbClientLike,
  sdk: Sdk | Promise<Sdk>,
  table: string,
  layout: Layout,
  environment: Environment = systemEnvironment(),
): CasBackend<string> {
  const requests = new Requests(client, sdk, table, environment?.clock)
  const warn = (code: string, message: string) => requests.warnings.warn(code, `DynamoDB table ${table}: ${message}`)
  let createdItems = 0
  let keysMatch = false
  let hasReadItem = false

  const send: Requests['send'] = (operation, input, signal) =>
    requests.send<never>(operation, input, signal).catch(async (error) => {
      throw isKeyMismatch(error) ? await explainKeys(requests, layout, error, signal) : error
    })

  async function read(key: Key, signal: AbortSignal): Promise<CasRead<string>> {
    const input = { Key: primaryKey(layout, key), ConsistentRead: true }
    const { Item, nowMs } = await send<{ Item?: Item }>('GetItem', input, signal)
    keysMatch = true
    if (Item) hasReadItem = true
    if (Item?.['aws:rep:updateregion']) warn('HOLDFAST_UNSUPPORTED_SERVER', LEGACY_GLOBAL)
    return { nowMs, entry: Item && toEntry(Item) }
  }

  /** Leases do not need the permission for this check, so its failure is not reported. */
  async function warnOfGrowth(): Promise<void> {
    const controller = new AbortController()
    const timer = environment.clock.timer(GROWTH.timeoutMs, () => controller.abort())
    const findings = await checkTimeToLive(requests, layout, controller.signal).catch(() => [])
    timer.cancel()
    for (const { message } of findings) warn('HOLDFAST_PRUNE_FAILED', message)
  }

  return {
    name: 'dynamodb',
    location: `DynamoDB table ${table}`,
    clockResolutionMs: 1_000,
    read,
    async write(key, version, { id, value, deleteAfterMs }, signal, report) {
      const expiry = { [layout.ttlAttribute]: { N: String(Math.ceil(deleteAfterMs / 1_000)) } }
      const Item = { ...primaryKey(layout, key), version: { S: id }, value: { S: value }, ...expiry }
      const names = { '#key': layout.partitionKey }
      const condition =
        version === undefined
          ? { ConditionExpression: 'attribute_not_exists(#key)', ExpressionAttributeNames: names }
          : { ConditionExpression: 'version = :version', ExpressionAttributeValues: { ':version': { S: version } } }
      try {
        const { nowMs } = await send<object>('PutItem', { Item, ...condition }, signal)
        // Only a stored item reveals a legacy global table, so the store keeps reading until it has seen one.
        if (hasReadItem) report?.written(id, nowMs)
        if (version === undefined && ++createdItems === GROWTH.items) void warnOfGrowth()
        return true
      } catch (error) {
        if ((error as Error).name !== 'ConditionalCheckFailedException') throw error
        if ((error as { isRepeated?: boolean }).isRepeated) report?.repeated()
        return false
      }
    },
    list: (namespace, signal, filter) => listEntries(send, layout, namespace, filter, signal),
    // A scan of a table with other keys finds nothing. A role that may only list cannot check that.
    async checkLocation(signal) {
      if (keysMatch) return
      await read({ namespace: '', name: 'probe' }, signal).catch((error) => {
        if (isKeyMismatch(error)) throw error
      })
    },
    check: (signal) => checkTable(requests, layout, signal),
    onWarning: requests.warnings.subscribe,
    close: async () => requests.close(),
  }
}
