import { dynamodbServer } from './dynamodb.js'
import { kubernetesServer } from './kubernetes.js'
import { mongodbServer } from './mongodb.js'

/** The servers of the stores on the compare-and-swap engine. */
export const CAS_SERVERS = { kubernetes: kubernetesServer, mongodb: mongodbServer, dynamodb: dynamodbServer }

/** The same, in the form that the tests of all stores list their servers. */
export const CAS_STORES = Object.fromEntries(
  Object.entries(CAS_SERVERS).map(([name, start]) => [
    name,
    () => start().then((server) => ({ servers: [server], stores: { [name]: [server.url()] } })),
  ]),
)
