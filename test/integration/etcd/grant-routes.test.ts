/** A token is a revision plus the namespace's offset, which each client caches and every grant must check. */
import { after } from 'node:test'
import { type Clients, grantRouteTests, HANDOVER, QUEUE_ROUTES, ROUTES } from '../../support/checks/grant-routes.js'
import { etcdFixture } from '../../support/etcd/fixture.js'

const fixture = await etcdFixture()
const clients = { store: fixture.store({ after }), other: fixture.store({ after }) } as Clients

grantRouteTests({ routes: { ...ROUTES, ...HANDOVER, ...QUEUE_ROUTES }, open: () => clients })
