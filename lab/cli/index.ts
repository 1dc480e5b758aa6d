/** The laboratory's commands. This is the only file in `lab/` that `src/` may import. */
export { SIMULATE } from './simulate/spec.js'
export { TORTURE } from './torture/spec.js'

/** Like the other commands, these are loaded on demand. */
export const LAB_HANDLERS = {
  simulate: async () => (await import('./simulate/command.js')).simulate,
  torture: async () => (await import('./torture/load.js')).torture,
}
