export * from '../../../src/cli/torture/servers/resp.js'
