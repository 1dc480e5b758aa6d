import type { Leases } from '../../leases.js'
import type { Leader } from '../../patterns/election/leaders.js'
import { EXIT } from '../exit.js'
import { print, printable, say } from '../output/output.js'
import { has, type Parsed } from '../parser/args.js'
import { describeTarget, resolveTarget } from '../stores/target.js'
import { storeUrlHint } from '../stores/url-hint.js'
import { parseKey, withLeases } from './common.js'
import { untilSignal } from './watch.js'

type Format = (leader: Leader | null) => string

const asText: Format = (leader) => (leader ? `${printable(leader.label)}\t${leader.fence}\n` : '-\n')
const asJson: Format = (leader) => `${JSON.stringify(leader && { ...leader, fence: String(leader.fence) })}\n`

/** `holdfast leader`: prints the holder of a key. Exits with 1 if there is none. */
export async function leader(parsed: Parsed): Promise<number> {
  const key = parseKey(parsed)
  const target = resolveTarget(parsed)
  const format = has(parsed, 'json') ? asJson : asText
  return withLeases(target, async (leases) => {
    if (has(parsed, 'follow')) return follow(leases, key, format)
    const current = (await leases.leaders(key).next()).value ?? null
    if (current || has(parsed, 'json')) await print(format(current))
    else say(`${JSON.stringify(key)} has no leader ${describeTarget(target)}${storeUrlHint(key)}`)
    return current ? EXIT.ok : EXIT.no
  })
}

/** Prints changes until a signal arrives (exit 128 + n) or a write finds stdout closed (exit 0). */
function follow(leases: Leases, key: string, format: Format): Promise<number> {
  let isWriting = false
  const printChanges = async () => {
    for await (const current of leases.leaders(key)) {
      isWriting = true
      if (!(await print(format(current)))) break
      isWriting = false
    }
    return EXIT.ok
  }
  return Promise.race([untilSignal(() => isWriting), printChanges()])
}
