import { KINDS } from '../../test/support/fencing/fenced-resources.js'
import { FencingFixture } from '../../test/support/fencing/paused-holders.js'

export const summary = 'two holders write to every kind of guarded resource while being paused at random: [ROUNDS, 200]'

export async function run([rounds = '200']: readonly string[]): Promise<void> {
  const fixture = await FencingFixture.open()
  let isWrong = false
  try {
    for (const kind of KINDS) {
      const holders = await fixture.holders(kind)
      const { wrote, refused, failed, lost, wronglyApplied } = await holders.rounds(Number(rounds))
      await holders.end()
      console.log(
        `${kind.padEnd(18)}${wrote.length} acknowledged, ${lost.length} of them lost; ${refused.length} refused`,
      )
      const wrong = [...lost, ...wronglyApplied, ...failed]
      if (wrong.length > 0) console.log(`  ${wrong.join('\n  ')}`)
      isWrong ||= wrong.length > 0
    }
  } finally {
    await fixture.end()
  }
  if (isWrong) throw new Error('an update failed, was lost, or was applied despite being rejected')
}
