/** The jobs that a worker process can run. */
import { contend } from './contend.js'
import { countTurns } from './count-turns.js'
import { cycles } from './cycles.js'
import { keep, rest } from './keep.js'
import { occupy } from './occupy.js'
import { storm } from './storm.js'

export const JOBS = { contend, countTurns, cycles, keep, occupy, rest, storm }
export type Jobs = typeof JOBS
