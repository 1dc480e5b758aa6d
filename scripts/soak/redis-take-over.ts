import { type HolderKind, takeOvers } from '../../test/support/redis/take-over.js'

export const summary = '[kills, 20]: kills Redis holders (library and CLI); checks takeover within TTL + 50 ms'

const TTL_MS = 2_000
const BOUND_MS = TTL_MS + 50
/** The allowed delay from expiry on the server to acquisition by a library waiter. */
const LATE_MS = { median: 5, most: 25 }
const KINDS: readonly HolderKind[] = ['library', 'run']

export async function run([kills = '20']: readonly string[]): Promise<void> {
  for (const kind of KINDS) {
    const found = await takeOvers(kind, Number(kills), TTL_MS)
    const gaps = found.map(({ afterKillMs }) => afterKillMs).sort((a, b) => a - b)
    const late = found.map(({ afterEndMs }) => afterEndMs).sort((a, b) => a - b)
    const [median = Number.NaN, most = Number.NaN] = [late[late.length >> 1], late.at(-1)]
    const shown = [gaps[0], gaps[gaps.length >> 1], gaps.at(-1)].map((ms) => ms?.toFixed(1)).join(' / ')
    console.log(
      `${kind.padEnd(8)} ${gaps.length} kills, TTL ${TTL_MS} ms: ` +
        `best / median / worst ${shown} ms after the kill (bound ${BOUND_MS}); ` +
        `median / worst ${median.toFixed(1)} / ${most.toFixed(1)} ms after expiry ` +
        `(bounds ${LATE_MS.median} / ${LATE_MS.most})`,
    )
    if (kind === 'library' && !(median <= LATE_MS.median && most <= LATE_MS.most))
      throw new Error(`${kind}: takeover after expiry was too slow`)
    const worst = gaps.at(-1) ?? Number.NaN
    if (!(worst <= BOUND_MS)) throw new Error(`${kind}: ${worst} ms is above ${BOUND_MS}`)
    const early = found.find(({ afterKillMs, leftMs }) => leftMs <= 0 || afterKillMs < leftMs)
    if (early) throw new Error(`${kind}: held after ${early.afterKillMs} ms, with ${early.leftMs} ms left`)
  }
}
