import type { RedisServer } from '../../test/support/servers/redis.js'

/** Returns the server's call count per command, including calls from scripts. */
export async function commandCounts(server: RedisServer): Promise<Map<string, number>> {
  const text = `${await server.send('INFO', 'commandstats')}`
  return new Map(
    [...text.matchAll(/^cmdstat_([^:]+):calls=(\d+)/gm)].map(([, name = '', calls]) => [name, Number(calls)]),
  )
}

/** Counts the commands between two snapshots: in total, and those named in `sends`. */
export function executed(
  before: ReadonlyMap<string, number>,
  after: ReadonlyMap<string, number>,
  sends: readonly string[],
): { readonly sent: number; readonly all: number } {
  let sent = 0
  let all = 0
  for (const [name, calls] of after) {
    const times = calls - (before.get(name) ?? 0)
    // Exclude the benchmark's own INFO calls.
    if (name === 'info') continue
    all += times
    if (sends.includes(name)) sent += times
  }
  return { sent, all }
}

export async function serverMemory(server: RedisServer): Promise<number> {
  return Number(/^used_memory:(\d+)/m.exec(`${await server.send('INFO', 'memory')}`)?.[1])
}

export async function serverCpuUs(server: RedisServer): Promise<number> {
  const times = `${await server.send('INFO', 'cpu')}`.matchAll(/^used_cpu_(?:sys|user):([\d.]+)/gm)
  return [...times].reduce((total, [, seconds]) => total + Number(seconds) * 1e6, 0)
}
