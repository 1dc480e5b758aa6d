import type { Coordinator, Holder, Trap } from './coordinator.js'
import type { Deployment } from './deployments/deployment.js'
import type { Waiver } from './history.js'
import type { Step } from './schedule.js'
import type { WorkerProcess } from './worker-process.js'

export interface FaultContext extends Step {
  readonly coordinator: Coordinator
  readonly deployment: Deployment
  readonly holder: Holder
  readonly waiter: WorkerProcess
  /** Catches the next other worker that gets the holder's key. */
  readonly successor: Trap
  readonly waiver: Waiver
  /** How long recovery may take. */
  readonly timeoutMs: number
  /** Records that the fault starts now, and returns the time. */
  begin(worker: WorkerProcess | null): number
}
