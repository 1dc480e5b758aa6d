/** `holdfast tune -- COMMAND` preloads this into each Node.js process of the command. It must never break one. */
import { isMainThread } from 'node:worker_threads'
import { samplePauses } from '../runtime/pause-sampler.js'
import { SAMPLE_DIRECTORY, writeSample } from './tune/sample-files.js'

const directory = process.env[SAMPLE_DIRECTORY]
// A blocked worker thread does not delay the heartbeats of the main thread.
if (directory && isMainThread) samplePauses((sample) => writeSample(directory, sample))
