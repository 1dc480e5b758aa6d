import { execFileSync } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { type Median, medianOf } from './support/median.js'
import { installPeers } from './support/peers.js'

export const summary = 'CPU time of importing holdfast and holdfast/redis, compared with redlock: [rounds, 21]'

const ROOT = new URL('../../', import.meta.url)
/** The directory that resolves each contestant's imports, and the imports. */
const CONTESTANTS: Record<string, readonly [URL, ...string[]]> = {
  'holdfast and holdfast/redis': [ROOT, 'holdfast', 'holdfast/redis'],
  'the same as separate modules': [ROOT, './dist/src/index.js', './dist/src/stores/redis.js'],
  'redlock 5': [new URL('bench/peers/', ROOT), 'redlock-5'],
  ioredis: [ROOT, 'ioredis'],
}

function cpuMs([directory, ...names]: readonly [URL, ...string[]]): number {
  const program = `const before = process.cpuUsage()
    await Promise.all(${JSON.stringify(names)}.map((name) => import(name)))
    const { user, system } = process.cpuUsage(before)
    console.log((user + system) / 1000)`
  const options = { cwd: fileURLToPath(directory), encoding: 'utf8' } as const
  return Number(execFileSync(process.execPath, ['--input-type=module', '-e', program], options))
}

const shown = ({ median, low, high }: Median, digits: number): string =>
  `${median.toFixed(digits)} (${low.toFixed(digits)} to ${high.toFixed(digits)})`

export async function run([count = '21']: readonly string[]): Promise<void> {
  installPeers()
  const rounds = Array.from({ length: Number(count) }, () => Object.values(CONTESTANTS).map(cpuMs))
  console.log(`${''.padEnd(32)}${'CPU, ms'.padEnd(26)}relative to the first`)
  for (const [index, name] of Object.keys(CONTESTANTS).entries()) {
    const ms = medianOf(rounds.map((round) => round[index] ?? Number.NaN))
    const ratio = medianOf(rounds.map((round) => (round[index] ?? Number.NaN) / (round[0] ?? Number.NaN)))
    console.log(`${name.padEnd(32)}${shown(ms, 1).padEnd(26)}${shown(ratio, 2)}`)
  }
}
