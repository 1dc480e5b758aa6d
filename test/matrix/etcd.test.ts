/** The etcd tests on etcd 3.5, except those in `etcd-deadlines.test.ts`. */
import { hasDeadlines } from '../../scripts/test/plan.js'
import { describeOnEtcd35, testIntegrationFiles } from '../support/etcd/newer-version-suite.js'

describeOnEtcd35(2, () => testIntegrationFiles((path) => !hasDeadlines(path)))
