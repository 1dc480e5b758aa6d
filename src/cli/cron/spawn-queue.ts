import { nextLoopIteration } from '../../runtime/environment.js'

let lastSpawn: Promise<unknown> = Promise.resolve()

/** Spawning blocks the process, so commands and hooks start one by one, with renewals in between. */
export function waitToSpawn(): Promise<unknown> {
  lastSpawn = lastSpawn.then(nextLoopIteration)
  return lastSpawn
}
