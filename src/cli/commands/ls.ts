import { type Entry, groupSlots } from '../../display/read-write.js'
import { systemEnvironment } from '../../runtime/environment.js'
import type { Holding } from '../../store.js'
import { escapeControls } from '../../util/controls.js'
import { EXIT, usageError } from '../exit.js'
import { describeLockKind } from '../output/guarantees.js'
import { formatHoldingTable, holdingIdentity, holdingToJson } from '../output/holdings.js'
import { collect, printJsonArray } from '../output/listing.js'
import { print, printable, say } from '../output/output.js'
import { terminalSize } from '../output/screen.js'
import { has, type Parsed } from '../parser/args.js'
import { readFlags } from '../parser/flags.js'
import { LS_FLAGS } from '../specs/ls.js'
import { describeTarget, resolveTarget } from '../stores/target.js'
import { storeUrlHint } from '../stores/url-hint.js'
import { withLeases } from './common.js'
import { parseInterval, watch } from './watch.js'

/** `holdfast ls`: lists leases as a table or a JSON array. */
export async function ls(parsed: Parsed): Promise<number> {
  const target = resolveTarget(parsed)
  const prefix = parsed.positionals[0] ?? ''
  const json = has(parsed, 'json')
  const intervalMs = parseInterval(parsed)
  const { keys, skipEscaped = false } = readFlags(parsed, LS_FLAGS)
  if (keys && (json || intervalMs !== null))
    throw usageError(`--keys cannot be combined with --${json ? 'json' : 'watch'}`)
  const { clock } = systemEnvironment()
  const filter = prefix && ` with prefix ${JSON.stringify(prefix)}`
  const hint = storeUrlHint(prefix) || (prefix.includes('*') ? '; a prefix is not a pattern, so omit the *' : '')
  const emptyMessage = [
    `no keys${filter} are held ${describeTarget(target)}${hint}`,
    ...describeLockKind(target.members),
  ].join('. ')
  const data = (holdings: readonly Entry[]) => holdings.map((each) => holdingToJson(each, clock.wall()))
  return withLeases(target, async (leases, store) => {
    if (intervalMs !== null) {
      return watch(
        {
          title: `holdfast ls${prefix && ` ${JSON.stringify(prefix)}`} in ${target.location}`,
          location: target.location,
          poll: () => collect(leases.list(prefix)).then(groupSlots),
          identity: (holdings) => holdings.map(holdingIdentity),
          text: (holdings, width) =>
            holdings.length > 0 ? formatHoldingTable(holdings, width) : `${printable(emptyMessage)}\n`,
          json: data,
        },
        intervalMs,
        json,
      )
    }
    const holdings = groupSlots(await collect(leases.list(prefix), json ? undefined : store))
    if (json) await printJsonArray(data(holdings))
    else if (keys) await print(formatKeys(holdings, skipEscaped))
    else if (holdings.length > 0) await print(formatHoldingTable(holdings, terminalSize()?.columns ?? null))
    else say(emptyMessage)
    if (holdings.length === 0 && storeUrlHint(prefix) && (json || keys)) say(emptyMessage)
    return EXIT.ok
  })
}

/** Scripts read these lines, so a key that contains a password is not masked. */
const formatKeys = (holdings: readonly Holding[], skipEscaped: boolean): string =>
  holdings
    .filter(({ key }) => !skipEscaped || escapeControls(key) === key)
    .map(({ key }) => `${escapeControls(key)}\n`)
    .join('')
