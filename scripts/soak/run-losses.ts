import { CliFixture } from '../../test/support/cli/fixture.js'
import { assertNoOverlap, LOSSES, type Loss, runRound } from '../../test/support/cli/run-losses.js'

export const summary = 'injects each fault into holdfast run 30 times and checks that its command is killed in time'

export async function run([rounds = '30', ttl = '3s', ...only]: readonly string[]): Promise<void> {
  for (const [loss, what] of Object.entries(LOSSES) as [Loss, string][]) {
    if (loss === 'all' || (only.length > 0 && !only.includes(loss))) continue
    const cli = new CliFixture()
    const gaps: number[] = []
    const waits: number[] = []
    for (let i = 0; i < Number(rounds); i++) {
      // Inject the fault at a different point in the renewal cycle each round.
      const seen = await runRound(cli, loss, ttl, 20 + (i * 1_000) / Number(rounds))
      assertNoOverlap(loss, seen)
      gaps.push(seen.gapMs)
      waits.push(seen.afterMs)
    }
    cli.end()
    console.log(`${what}: ${rounds} rounds, TTL ${ttl}`)
    console.log(`  last activity to next start: ${spread(gaps)}; fault to next start: ${spread(waits)}`)
  }
}

function spread(values: readonly number[]): string {
  const sorted = [...values].sort((a, b) => a - b)
  const [least = 0, middle = 0, most = 0] = [sorted[0], sorted[sorted.length >> 1], sorted.at(-1)]
  return `${[least, middle, most].map((ms) => ms.toFixed(1)).join(' / ')} ms (min, median, max)`
}
