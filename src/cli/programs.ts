/**
 * The locations of the CLI's other programs. This module must stay directly in `cli/`, beside them, so that the
 * relative URLs resolve both in the compiled tree and in the bundle.
 */
import { readFileSync } from 'node:fs'
import { executable } from '../runtime/executable.js'

export const PAUSE_PROBE_PROGRAM = new URL('./pause-probe-main.js', import.meta.url)
export const WATCHDOG_PROGRAM = new URL('./watchdog-main.js', import.meta.url)

const LICENSE_FILES = ['../../../LICENSE', '../../bundle/cli/THIRD-PARTY-LICENSES.txt']

/** Returns the licences of holdfast and of everything that this command contains. */
export const readLicenses = (): string =>
  executable()?.read('LICENSES.txt') ??
  LICENSE_FILES.map((path) => readFileSync(new URL(path, import.meta.url), 'utf8')).join('\n')
