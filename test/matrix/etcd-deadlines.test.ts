/** The etcd tests that need a core of their own, and the faults between servers, on etcd 3.5. */

import { REPLICATION_FAULTS } from '../../lab/torture/names.js'
import { hasDeadlines } from '../../scripts/test/plan.js'
import { describeOnEtcd35, testIntegrationFiles } from '../support/etcd/newer-version-suite.js'
import { testPartition } from '../support/torture/partitions.js'

describeOnEtcd35(1, () => {
  testPartition('etcd', 'sync', 'none', REPLICATION_FAULTS)
  testIntegrationFiles(hasDeadlines)
})
