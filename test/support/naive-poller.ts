/** A process that only polls the store. It is the baseline for measuring the CPU cost of waiting. */
import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { fileURLToPath } from 'node:url'
import Database from 'better-sqlite3'
import { Redis } from 'ioredis'

export interface Polling {
  /** The path of a SQLite file, or the URL of a Redis server. */
  readonly store: string
  readonly everyMs: number
}

/** Starts a poller. It replies to any message with its CPU usage, and exits with its parent. */
export async function naivePoller(polling: Polling): Promise<ChildProcess> {
  const child = fork(fileURLToPath(import.meta.url), [JSON.stringify(polling)])
  await once(child, 'message')
  return child
}

async function poll({ store, everyMs }: Polling): Promise<void> {
  setInterval(await createQuery(store), everyMs)
  process.on('message', () => process.send?.({ cpu: process.cpuUsage() }))
  process.on('disconnect', () => process.exit(0))
  process.send?.('polling')
}

async function createQuery(store: string): Promise<() => unknown> {
  if (store.startsWith('redis:')) {
    const redis = new Redis(store)
    await redis.ping()
    return () => redis.get('holdfast:lease:default:contended')
  }
  const version = new Database(store).prepare('PRAGMA data_version')
  return () => version.get()
}

if (process.argv[1] === fileURLToPath(import.meta.url)) await poll(JSON.parse(process.argv[2] ?? '{}') as Polling)
