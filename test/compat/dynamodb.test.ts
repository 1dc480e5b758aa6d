import { after } from 'node:test'
import { DynamoDBClient } from '@aws-sdk/client-dynamodb'
import { dynamodbServer } from '../support/servers/dynamodb.js'
import { until } from '../support/waiting/until.js'
import { casChecks } from './cas-checks.js'

const server = await dynamodbServer()
const client = new DynamoDBClient({ endpoint: server.endpoint() })
after(() => {
  client.destroy()
  return server.end()
})

casChecks({
  url: server.url(),
  async open(version, place) {
    const isActive = (table: string) =>
      server.createTable(table).then(
        () => true,
        () => false,
      )
    if (place) await until('the table is active', () => isActive(place))
    return (await version.load('./dynamodb')).dynamodbStore(client, { table: place ?? server.table })
  },
  async dump(TableName) {
    const { Items } = await server.request('Scan', { TableName, ConsistentRead: true })
    return Object.fromEntries(Items.map((item) => [item.id.S, item]))
  },
})
