import { after } from 'node:test'
import { MongoClient } from 'mongodb'
import { mongodbServer } from '../support/servers/mongodb.js'
import { until } from '../support/waiting/until.js'
import { casChecks } from './cas-checks.js'

const server = await mongodbServer()
const client = await new MongoClient(server.url()).connect()
after(() => client.close().finally(() => server.end()))

casChecks({
  url: server.url(),
  open: async (version, place) => (await version.load('./mongodb')).mongodbStore(client.db(place)),
  async dump(place) {
    const collection = client.db(place).collection('holdfast_leases')
    // The store creates its index in the background, after its first write.
    await until('the store has created its index', async () => (await collection.indexes()).length > 1)
    const [documents, indexes] = [await collection.find().toArray(), await collection.indexes()]
    return Object.fromEntries([
      ...documents.map((document) => [document._id, document]),
      ...indexes.map((index) => [`${index.name} expires after ${index.expireAfterSeconds}`, index.key]),
    ])
  },
})
