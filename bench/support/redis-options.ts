import { parseArgs } from 'node:util'
import { CONTESTANTS, type Id } from '../contestants/index.js'
import { installPeers } from './peers.js'

export interface RedisOptions {
  /** Runs one short round as a smoke test. */
  readonly isQuick: boolean
  readonly ids: readonly Id[]
  readonly rounds: number | undefined
  readonly inFlight: readonly number[]
  readonly waiters: readonly number[]
  readonly leases: readonly number[]
  /** The round trip between clients and servers, if it is not that of loopback. */
  readonly roundTripMs: number | undefined
  /** The SVG file to write the throughput chart to. */
  readonly chart: string | undefined
}

export const USAGE =
  '[--quick] [--only raw,holdfast,…] [--rounds N] [--conc 1,16,256,2048] [--waiters 8,64] [--leases 10000]' +
  ' [--rtt MS] [--chart FILE.svg]'

/** Parses the options of all Redis benchmarks. Each benchmark ignores those that it does not need. */
export function redisOptions(args: readonly string[]): RedisOptions {
  const { values } = parseArgs({
    args: [...args],
    options: {
      quick: { type: 'boolean', default: false },
      only: { type: 'string', default: Object.keys(CONTESTANTS).join(',') },
      rounds: { type: 'string' },
      conc: { type: 'string', default: '1,16,256,2048' },
      waiters: { type: 'string', default: '8,64' },
      rtt: { type: 'string' },
      chart: { type: 'string' },
      leases: { type: 'string' },
    },
  })
  const ids = values.only.split(',').map((id) => {
    if (id in CONTESTANTS) return id as Id
    throw new Error(`--only must name some of ${Object.keys(CONTESTANTS).join(', ')}, but got ${JSON.stringify(id)}`)
  })
  if (ids.some((id) => CONTESTANTS[id].isPeer)) installPeers()
  return {
    isQuick: values.quick,
    ids,
    chart: values.chart,
    rounds: values.rounds === undefined ? undefined : count('--rounds', values.rounds),
    roundTripMs: values.rtt === undefined ? undefined : count('--rtt', values.rtt),
    inFlight: counts('--conc', values.conc),
    waiters: counts('--waiters', values.waiters),
    leases: counts('--leases', values.leases ?? (values.quick ? '1000' : '10000')),
  }
}

/** For the benchmarks that cannot use a relay, and would otherwise report loopback figures for `--rtt`. */
export function loopbackOptions(args: readonly string[]): RedisOptions {
  const options = redisOptions(args)
  if (options.roundTripMs) throw new Error('this benchmark runs only on loopback, so it does not accept --rtt')
  return options
}

/** Narrows the selected contestants. */
export const onlyAmong = (options: RedisOptions, ...ids: Id[]): RedisOptions => ({
  ...options,
  ids: options.ids.filter((id) => ids.includes(id)),
})

const counts = (option: string, text: string): number[] => text.split(',').map((each) => count(option, each))

function count(option: string, text: string): number {
  if (/^[1-9]\d*$/.test(text)) return Number(text)
  throw new Error(`${option} must be a positive integer, but got ${JSON.stringify(text)}`)
}
