/**
 * `holdfast/simulation` runs the production code with simulated time, networks and seeded randomness.
 * @experimental
 */

export { campaign, type Failure, NOTHING, sum, type Tally, unexpected } from './campaign.js'
export { CHECKS, type CheckName, check, type Violation } from './checkers.js'
export { type ClockOptions, VirtualClock } from './clock.js'
export { type Explored, everyOrder, type Scope } from './every-order.js'
export type { Hold, Moment, Write } from './history.js'
export type { Incident, What } from './incidents.js'
export { connect, Link, type Weather } from './network.js'
export { SeededRandom } from './random.js'
export { type Finding, SCENARIOS, type Scenario, type Tampering } from './scenarios/index.js'
export { type Schedule, scheduleOf } from './schedule.js'
export { type Scheduled, Scheduler } from './scheduler.js'
export { SimulatedServer } from './server.js'
export { ASSUMPTIONS, type Assumption, type Setting, WORKLOADS, type Workload } from './setting.js'
export { shrink } from './shrink.js'
export { type VirtualEnvironment, virtualEnvironment } from './virtual-environment.js'
export { type Outcome, play } from './world.js'
