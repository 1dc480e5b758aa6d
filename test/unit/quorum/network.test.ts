/** Runs the conformance suite on a quorum with simulated network delays. */
import { after, test } from 'node:test'
import { connect, Link, SimulatedServer, virtualEnvironment } from '../../../lab/simulation/index.js'
import { sleep } from '../../../src/index.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { conformance } from '../../../src/verification/conformance/index.js'

const world = virtualEnvironment('network')
const options = { memory: 'kept', silenceMs: 0 } as const
const servers = [1, 2, 3].map((i) => new SimulatedServer(`server ${i}`, world.machine(`server ${i}`), options))
let clients = 0

/** Time advances continuously until the tests end, because the suite awaits calls without driving the clock. */
let isOver = false
async function advanceForever(): Promise<void> {
  while (!isOver) await world.advance(1)
}
void advanceForever()
after(() => {
  isOver = true
})

await conformance({
  name: 'quorum over a network',
  fenceEstimates: true,
  test,
  async open() {
    const machine = world.machine(`client ${++clients}`)
    const members = servers.map((server, i) => {
      const link = new Link(machine.random.fork(`way to ${i}`), { delayMs: [0.1, 2], loss: 0, duplicates: 0 })
      return connect(server, machine, link)
    })
    return quorumStore(members, { allowLocalMembers: true, environment: machine })
  },
  wait: (ms) => sleep(world.clock, ms, { keepAlive: true }),
  environment: world,
  slackMs: 50,
})
