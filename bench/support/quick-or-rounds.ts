import { parseArgs } from 'node:util'

/** Parses `[--quick] [ROUNDS]`. `ms` is the duration of each sample. */
export function quickOrRounds(args: readonly string[]): { isQuick: boolean; rounds: number; ms: number } {
  const options = { quick: { type: 'boolean', default: false } } as const
  const { values, positionals } = parseArgs({ args: [...args], options, allowPositionals: true })
  const isQuick = values.quick
  const rounds = Number(positionals[0] ?? (isQuick ? 1 : 5))
  if (positionals.length > 1 || !Number.isInteger(rounds) || rounds < 1)
    throw new Error(`ROUNDS must be a positive integer, but got ${positionals.join(' ')}`)
  return { isQuick, rounds, ms: isQuick ? 250 : 1_000 }
}
