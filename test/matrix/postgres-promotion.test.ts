/** The wait after a promotion, on the oldest and the latest supported versions. */
import { describe } from 'node:test'
import { postgresWaitTests } from '../support/checks/table-promotion-wait.js'

describe('after a promotion', { concurrency: true }, () => {
  for (const toolchain of ['postgres14', 'postgres18'] as const) postgresWaitTests(toolchain, { toolchain })
})
