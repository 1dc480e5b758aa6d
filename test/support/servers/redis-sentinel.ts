export * from '../../../src/cli/torture/servers/redis-sentinel.js'
