/** The routes to a grant in the stores that need no server. Each round has servers of its own. */
import { describe } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import type { Store } from '../../../src/store.js'
import { casStore } from '../../../src/stores/cas.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { casServer } from '../../support/cas/server.js'
import { type Clients, grantRouteTests, HANDOVER, newClaim, newKey, ROUTES } from '../../support/checks/grant-routes.js'
import { hold } from '../../support/core/claims.js'

const environment = virtualEnvironment(1)
const run = (work: Promise<void>) => environment.runUntil(work, 600_000)
const clientsOf = (connect: () => Store) => ({ store: connect(), other: connect() }) as Clients
const newServer = (name: string) => memoryServer({ environment: environment.machine(name), detachable: true })

describe('memory', () => grantRouteTests({ routes: ROUTES, run, open: () => clientsOf(newServer('memory').connect) }))

for (const reportsWrites of [false, true]) {
  describe(`compare-and-swap, ${reportsWrites ? 'without' : 'with'} a read before each write`, () =>
    grantRouteTests({
      routes: { ...ROUTES, ...HANDOVER },
      run,
      open() {
        const server = casServer(environment, 0, reportsWrites)
        return clientsOf(() => casStore(server.connect(10), { environment }))
      },
    }))
}

for (const areUneven of [false, true]) {
  describe(`a quorum whose members have ${areUneven ? 'different' : 'similar'} counters`, () =>
    grantRouteTests({
      routes: ROUTES,
      run,
      async open() {
        const servers = ['a', 'b', 'c'].map(newServer)
        if (areUneven) await hold(servers[0].connect(), newClaim(newKey(), { fenceFloor: 2n ** 60n }))
        const connect = () => servers.map((server) => server.connect())
        return clientsOf(() => quorumStore(connect(), { allowLocalMembers: true, environment }))
      },
    }))
}
