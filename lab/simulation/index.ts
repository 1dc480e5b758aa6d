/**
 * `holdfast/simulation` runs the production code with simulated time, networks and seeded randomness.
 * @experimental
 */

export { type ClockOptions, VirtualClock } from '../../src/verification/simulation/clock.js'
export { connect, Link, type Weather } from '../../src/verification/simulation/network.js'
export { SeededRandom } from '../../src/verification/simulation/random.js'
export { type Scheduled, Scheduler } from '../../src/verification/simulation/scheduler.js'
export { SimulatedServer } from '../../src/verification/simulation/server.js'
export { type VirtualEnvironment, virtualEnvironment } from '../../src/verification/simulation/virtual-environment.js'
export { campaign, type Failure, NOTHING, sum, type Tally, unexpected } from './campaign.js'
export { CHECKS, type CheckName, check, type Violation } from './checkers.js'
export { type Explored, everyOrder, type Scope } from './every-order.js'
export type { Hold, Moment, Write } from './history.js'
export type { Incident, What } from './incidents.js'
export { type Finding, SCENARIOS, type Scenario, type Tampering } from './scenarios/index.js'
export { type Schedule, scheduleOf } from './schedule.js'
export { ASSUMPTIONS, type Assumption, type Setting, WORKLOADS, type Workload } from './setting.js'
export { shrink } from './shrink.js'
export { type Outcome, play } from './world.js'
