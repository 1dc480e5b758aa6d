import { test } from 'node:test'
import { type VirtualEnvironment, virtualEnvironment } from '../../../lab/simulation/index.js'

/** Registers a test during which virtual time advances whenever the test waits. */
export function virtualTest(name: string, run: (environment: VirtualEnvironment) => Promise<void>): void {
  test(name, () => {
    const environment = virtualEnvironment(1)
    return environment.runUntil(run(environment))
  })
}
