export * from '../../../src/cli/torture/servers/zookeeper-ensemble.js'
