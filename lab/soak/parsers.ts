/** Fuzzes the URL and duration parsers. Argument: the number of seeds, each with 1,000 inputs per parser. */
import { fuzzDurations, fuzzUrls } from '../../test/support/connect/fuzz.js'

export const summary = 'Fuzzes the URL and duration parsers [seeds]'

export async function run(args: readonly string[]): Promise<void> {
  const seeds = Number(args[0] ?? 200)
  let accepted = 0
  for (let seed = 1; seed <= seeds; seed++) {
    accepted += fuzzUrls(seed, 1_000).accepted
    fuzzDurations(seed, 1_000)
  }
  console.log(
    `${seeds * 1_000} URLs (${accepted} valid) and as many durations: no crash, and no password in any output`,
  )
}
