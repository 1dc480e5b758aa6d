/**
 * The locations of the laboratory's programs. This module must stay directly in `cli/`, beside them, so that the
 * relative URLs resolve both in the compiled tree and in the bundle.
 */
export const SIMULATOR_PROGRAM = new URL('./simulate-main.js', import.meta.url)
export const TORTURE_PROGRAM = new URL('./torture-main.js', import.meta.url)
export const TORTURE_WORKER_PROGRAM = new URL('./torture-worker-main.js', import.meta.url)
/** The script and styles of the torture report, which exist only in the bundle. */
export const REPORT_ASSETS = new URL('../../bundle/cli/report/', import.meta.url)
