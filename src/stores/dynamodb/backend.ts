/** The items are described in `docs/internals/formats/dynamodb.md`. */
import { type Environment, systemEnvironment } from '../../runtime/environment.js'
import type { Key } from '../../store.js'
import type { CasBackend, CasEntry } from '../cas/backend.js'
import { keyHash } from '../cas/entry.js'
import { checkTable } from './check.js'
import { type DynamodbClientLike, Requests, type Sdk } from './requests.js'

type Item = Partial<Record<'id' | 'version' | 'value', { readonly S?: string }>>
type Page = { readonly Items?: readonly Item[]; readonly LastEvaluatedKey?: object }

/** Separates the store's items from others in the table. */
const PREFIX = 'holdfast#'

const idOf = (key: Key) => ({ S: PREFIX + keyHash(key) })
/** An item without a value is damaged, and must not count as a free key. */
const toEntry = ({ version, value }: Item): CasEntry<string> => ({ version: version?.S ?? '', value: value?.S ?? '' })

export function dynamodbBackend(
  client: DynamodbClientLike,
  sdk: Sdk | Promise<Sdk>,
  table: string,
  environment: Environment = systemEnvironment(),
): CasBackend<string> {
  const requests = new Requests(client, sdk, table, environment?.clock)
  return {
    name: 'dynamodb',
    location: `DynamoDB table ${table}`,
    clockResolutionMs: 1_000,
    async read(key, signal) {
      const input = { Key: { id: idOf(key) }, ConsistentRead: true }
      const { Item, nowMs } = await requests.send<{ Item?: Item }>('GetItem', input, signal)
      return { nowMs, entry: Item && toEntry(Item) }
    },
    async write(key, version, { id, value, deleteAfterMs }, signal) {
      const deleteAfter = { N: String(Math.ceil(deleteAfterMs / 1_000)) }
      const Item = { id: idOf(key), version: { S: id }, value: { S: value }, deleteAfter }
      const condition =
        version === undefined
          ? { ConditionExpression: 'attribute_not_exists(id)' }
          : { ConditionExpression: 'version = :version', ExpressionAttributeValues: { ':version': { S: version } } }
      try {
        await requests.send('PutItem', { Item, ...condition }, signal)
        return true
      } catch (error) {
        if ((error as Error).name === 'ConditionalCheckFailedException') return false
        throw error
      }
    },
    async list(_namespace, signal) {
      const filter = { FilterExpression: 'begins_with(id, :id)', ExpressionAttributeValues: { ':id': { S: PREFIX } } }
      const scan = (ExclusiveStartKey?: object) =>
        requests.send<Page>('Scan', { ...filter, ConsistentRead: true, ExclusiveStartKey }, signal)
      const first = await scan()
      const pages = [first]
      for (let page = first; page.LastEvaluatedKey; pages.push(page)) page = await scan(page.LastEvaluatedKey)
      // A later time would hide leases that were renewed after their page was read.
      return { nowMs: first.nowMs, entries: pages.flatMap(({ Items = [] }) => Items.map(toEntry)) }
    },
    check: (signal) => checkTable(requests, signal),
    onWarning: requests.warnings.subscribe,
    close: async () => requests.close(),
  }
}
