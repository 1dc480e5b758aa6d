import { describe } from 'node:test'
import { testService } from '../../support/torture/service.js'

describe('holdfast torture --workload service', { concurrency: true }, () => {
  testService('redlock', 'minority-down')
  testService('redlock-cluster', 'minority-down')
  testService('redlock-cluster', 'reshard')
  testService('redis', 'read-only')
})
