export * from '../../../src/cli/torture/servers/redis-cluster.js'
