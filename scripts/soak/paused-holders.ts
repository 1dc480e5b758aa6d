import { KINDS } from '../../test/support/fencing/fenced-resources.js'
import { Stage } from '../../test/support/fencing/paused-holders.js'

export const summary =
  'fences: two holders write to every guarded resource and are stopped (SIGSTOP) at random; no update may be lost: [ROUNDS]'

export async function run([rounds = '200']: readonly string[]): Promise<void> {
  const stage = await Stage.open()
  let isWrong = false
  try {
    for (const kind of KINDS) {
      const holders = await stage.holders(kind)
      const { wrote, refused, failed, lost, sneaked } = await holders.rounds(Number(rounds))
      await holders.end()
      console.log(
        `${kind.padEnd(18)}${wrote.length} acknowledged, ${lost.length} of them lost; ${refused.length} refused`,
      )
      const wrong = [...lost, ...sneaked, ...failed]
      if (wrong.length > 0) console.log(`  ${wrong.join('\n  ')}`)
      isWrong ||= wrong.length > 0
    }
  } finally {
    await stage.end()
  }
  if (isWrong) throw new Error('an update was lost, or a refused one is there')
}
