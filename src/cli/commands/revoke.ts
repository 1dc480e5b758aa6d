import { createInterface } from 'node:readline'
import { isatty } from 'node:tty'
import { inspectWithReaders, type KeyState } from '../../display/read-write.js'
import type { Leases } from '../../leases.js'
import type { Holding, RevokeOutcome, Store, StoreTraits } from '../../store.js'
import { EXIT, usageError } from '../exit.js'
import { describeHolding, describeLeftovers, mayBeWriters, readerAdvice } from '../output/holdings.js'
import { print, printable, printError, say } from '../output/output.js'
import { getOption, has, type Parsed } from '../parser/args.js'
import {
  describeTarget,
  forceRevokeAdvice,
  ignoredNamespace,
  resolveTarget,
  suggestCommand,
  type Target,
} from '../stores/target.js'
import { storeUrlHint } from '../stores/url-hint.js'
import { parseKey, withLeases } from './common.js'

/** `holdfast revoke`: revokes a lease, or frees its key by force. Exits with 1 if the key is not held. */
export async function revoke(parsed: Parsed): Promise<number> {
  const key = parseKey(parsed)
  const target = resolveTarget(parsed)
  const ignored = ignoredNamespace(target)
  if (ignored) throw usageError(ignored.message)
  const force = has(parsed, 'force')
  const fence = parseFence(parsed)
  let kept: Holding | null = null
  let traits: Partial<StoreTraits> = {}
  const attemptRevoke = async (leases: Leases, store: Store): Promise<RevokeOutcome | 'declined'> => {
    traits = store.traits
    if (traits.revoke === 'force-only' && !force) {
      // If the key is free, report that instead of the missing --force.
      if (!(await leases.inspect(key))) return { kind: 'absent' }
      throw usageError(`${target.location} cannot revoke a lease without --force; ${forceRevokeAdvice(target, key)}`)
    }
    if (force && !has(parsed, 'yes') && !(await confirmForce(leases, key, fence))) return 'declined'
    const outcome = await leases.revoke(key, { force, fence })
    if (outcome.kind !== 'refusing') return outcome
    const holding = await leases.inspect(key).catch(() => null)
    if (holding?.state !== 'kept') return outcome
    kept = holding
    return { kind: 'absent' }
  }
  let after: KeyState | undefined
  const outcome = await withLeases(target, async (leases, store) => {
    const result = await attemptRevoke(leases, store)
    if (result !== 'declined' && ['absent', 'freed'].includes(result.kind) && !has(parsed, 'json'))
      after = await inspectWithReaders(leases, key).catch(() => undefined)
    return result
  })
  if (outcome === 'declined') {
    say(`nothing was changed; to revoke the lease safely: ${suggestCommand(target, 'revoke', key)}`)
    return EXIT.no
  }
  const isSpared = fence !== undefined && outcome.kind !== 'freed'
  if (has(parsed, 'json')) {
    const result = { key, outcome: outcome.kind, ...('alsoFreed' in outcome && { alsoFreed: outcome.alsoFreed }) }
    await print(`${JSON.stringify(result)}\n`)
  } else if (isSpared) say(describeSpared(outcome, key, fence, after?.holding))
  else if (kept) say(`${describeHolding(kept)}; there is no holder to notify; ${forceRevokeAdvice(target, key)}`)
  else say((after && describeSlots(outcome, key, after, target)) ?? describeOutcome(outcome, key, target, traits))
  return outcome.kind === 'absent' || isSpared ? EXIT.no : EXIT.ok
}

function parseFence(parsed: Parsed): bigint | undefined {
  const given = getOption(parsed, 'fence')
  if (given === undefined) return undefined
  if (!/^[1-9]\d*$/.test(given) || BigInt(given) >= 2n ** 63n)
    throw usageError(
      `--fence must be a fencing token above 0, as holdfast show prints it, but got ${JSON.stringify(given)}`,
    )
  if (!has(parsed, 'force')) throw usageError('--fence requires --force')
  return BigInt(given)
}

function describeSpared({ kind }: RevokeOutcome, key: string, fence: bigint, holding?: Holding | null): string {
  const name = JSON.stringify(key)
  if (kind === 'asked')
    return `could not compare the fencing token of ${name}; to free the key whoever holds it, leave out --fence`
  return `nothing was revoked: ${name} does not show fence ${fence}${holding ? `; ${describeHolding(holding)}` : ''}`
}

/** A writer's session has 64 other locks. `--json` lists them all. */
const abridge = (names: readonly string[]): string =>
  names.length > 10 ? `${names.slice(0, 3).join(', ')} and ${names.length - 3} more` : names.join(', ')

/** Describes the outcome if slots of a read-write lock are still held, so that the key is not called free. */
function describeSlots(
  outcome: RevokeOutcome,
  key: string,
  { holding, readers, leftovers }: KeyState,
  target: Target,
): string | undefined {
  const name = JSON.stringify(key)
  const [reader] = readers
  const also = outcome.alsoFreed ? ` (also freed: ${abridge(outcome.alsoFreed)})` : ''
  const revoked = `revoked the lease on ${name}${also}, but`
  if (leftovers && outcome.kind === 'freed') return `${revoked} could not free ${describeLeftovers(leftovers)}`
  if (leftovers) return `${name} is locked by ${describeLeftovers(leftovers)}; ${forceRevokeAdvice(target, key)}`
  if (!reader || (holding && outcome.kind === 'freed')) return undefined
  if (mayBeWriters(readers)) {
    const slots = `${readers.length} of its slots are held, by readers or by a writer that has lost the key`
    const start = outcome.kind === 'freed' ? revoked : `nothing was revoked: ${name} itself is free, but`
    return `${start} ${slots}; to end their connection: ${suggestCommand(target, 'revoke', reader.key)} --force`
  }
  if (outcome.kind === 'freed') return `${revoked} readers hold it; ${readerAdvice(reader, target)}`
  return `only readers hold ${name}, and none was revoked; ${readerAdvice(reader, target)}`
}

/** Prompts for confirmation, and prompts again if the key changed holders in the meantime. */
async function confirmForce(leases: Leases, key: string, fence: bigint | undefined): Promise<boolean> {
  if (!isatty(0) || !isatty(2))
    throw usageError('--force frees the key while its holder may still be running; pass --yes to confirm')
  for (let confirmedFence: bigint | null = null; ;) {
    const holding = (await leases.inspect(key)) ?? (await inspectWithReaders(leases, key)).leftovers?.[0]
    if (!holding || holding.fence === confirmedFence) return true
    if (fence !== undefined && holding.fence !== 0n && holding.fence !== fence) return true
    const prefix = confirmedFence === null ? '' : 'the holder has changed: '
    const holder = holding.label === undefined ? 'its holder' : holding.label
    const risk =
      holding.state === 'kept'
        ? 'Writes from its last holder may still be in flight'
        : `${holder} may still be running when the next holder starts`
    const prompt = `${prefix}${describeHolding(holding)}. ${risk}. Free it now? [y/N] `
    if (!/^y(es)?$/i.test((await readLine(`holdfast: ${printable(prompt)}`)).trim())) return false
    confirmedFence = holding.fence
  }
}

/**
 * Reads a line from the terminal, or '' at end of input. Line editing is left to the terminal, because in readline's
 * terminal mode Ctrl-C would end only the prompt and not the process.
 */
async function readLine(prompt: string): Promise<string> {
  await printError(prompt)
  const lines = createInterface({ input: process.stdin, terminal: false })
  try {
    for await (const line of lines) return line
    await printError('\n')
    return ''
  } finally {
    lines.close()
  }
}

function describeOutcome(
  outcome: RevokeOutcome,
  key: string,
  target: Target,
  { expiry, listsNames }: Partial<StoreTraits>,
): string {
  const name = JSON.stringify(key)
  // A store that cannot list key names returns descriptions instead, which must not be quoted.
  const freed = outcome.alsoFreed?.map((each) => (listsNames ? JSON.stringify(each) : each)) ?? []
  const also = freed.length > 0 ? `; also freed: ${abridge(freed)}` : ''
  const timing =
    expiry === 'session'
      ? 'immediately if it is reachable, but may take time to stop'
      : 'at its next heartbeat and may keep running until then'
  switch (outcome.kind) {
    case 'freed':
      return `${name} is free now${also}; the previous holder is notified ${timing}`
    case 'refusing':
      return (
        `revoked ${name}: the holder is notified and cannot renew; ` +
        `to check whether the key is free: ${suggestCommand(target, 'show', key)}`
      )
    case 'asked':
      return (
        `requested the release of ${name}, but the holder has not responded and may keep it; ` +
        forceRevokeAdvice(target, key)
      )
    case 'absent':
      return `${name} is not held ${describeTarget(target)}${storeUrlHint(key)}`
  }
}
