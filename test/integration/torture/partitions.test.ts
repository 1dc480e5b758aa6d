/** An isolated primary. `partitions-all.test.ts` has the other deployments and faults. */
import { describe } from 'node:test'
import { testPartition } from '../../support/torture/partitions.js'

describe('an isolated primary', { concurrency: true }, () => {
  // The isolated worker lists only the sentinel that is cut off with it.
  testPartition('sentinel', 'async', 'limited')
  testPartition('postgres', 'sync', 'none')
  // The harness also requires the promoted standby's tokens to be the higher ones.
  testPartition('postgres-table', 'async', 'unlimited')
})
