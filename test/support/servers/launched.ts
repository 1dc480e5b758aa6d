export { freePort } from '../../../src/cli/torture/servers/ports.js'
export { type Launched, launch } from '../../../src/cli/torture/servers/process.js'
