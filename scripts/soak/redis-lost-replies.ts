import { runRounds } from '../../test/support/redis/rounds.js'

export const summary = '[rounds, 1000] [seed]: contention on Redis with lost, delayed and truncated replies'

export async function run([rounds = '1000', seed = `${Date.now()}`]: readonly string[]): Promise<void> {
  console.log(`seed ${seed}`)
  const result = await runRounds({ seed, rounds: Number(rounds), lanes: 8 })
  console.log(result)
  const { overlaps, fencesOutOfOrder, orphans, stuck } = result
  const wrong = [...overlaps, ...fencesOutOfOrder, ...orphans, ...stuck]
  if (wrong.length > 0) throw new Error(`seed ${seed}: ${wrong.join('; ')}`)
}
