/** Every fault between servers, on each deployment that promises one holder, and some on the others. */
import { describe } from 'node:test'
import { REPLICATION_FAULTS } from '../../../lab/torture/names.js'
import { testPartition } from '../../support/torture/partitions.js'

describe('faults between servers', { concurrency: 2 }, () => {
  for (const kind of ['sentinel', 'cluster', 'postgres', 'postgres-table', 'mysql-table'] as const)
    testPartition(kind, 'sync', 'none', REPLICATION_FAULTS)
  for (const kind of ['etcd', 'zookeeper', 'mongodb'] as const) testPartition(kind, 'sync', 'none', REPLICATION_FAULTS)
  testPartition('mysql-table', 'async', 'unlimited')
  testPartition('cluster', 'async', 'limited', REPLICATION_FAULTS)
})
