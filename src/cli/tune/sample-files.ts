/** Each measured process keeps its latest sample in a file. Unlike a pipe, this works through `npm start`. */
import { openSync, readdirSync, readFileSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import type { PauseSample } from '../../runtime/pause-sampler.js'

/** The environment variable that names the directory. */
export const SAMPLE_DIRECTORY = 'HOLDFAST_TUNE_DIRECTORY'
/** Samples have one size and overwrite each other, so that a reader never finds the file truncated. */
const SAMPLE_BYTES = 128

/** The file stays open, so that a process can still report after it drops its privileges. */
let file: number | undefined

export function writeSample(directory: string, sample: PauseSample): void {
  try {
    file ??= openSync(join(directory, String(process.pid)), 'w')
    writeSync(file, JSON.stringify(sample).padEnd(SAMPLE_BYTES), 0)
  } catch {
    // The measurement has ended, or this process was started as another user.
  }
}

export function readSamples(directory: string): (PauseSample & { readonly pid: number })[] {
  return readdirSync(directory).flatMap((name) => {
    try {
      return [{ ...(JSON.parse(readFileSync(join(directory, name), 'utf8')) as PauseSample), pid: Number(name) }]
    } catch {
      // The file has only just been created.
      return []
    }
  })
}
