/** The entry point of the simulator's worker threads. By default the command starts one per core. */
import { parentPort } from 'node:worker_threads'
import { type Request, TASKS } from './simulate/tasks.js'

parentPort?.on('message', async ({ name, args }: Request) => {
  const work: (...args: never) => Promise<unknown> = TASKS[name]
  parentPort?.postMessage(await work(...(args as never)))
})
