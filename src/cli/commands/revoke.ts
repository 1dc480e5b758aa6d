import { createInterface } from 'node:readline'
import { isatty } from 'node:tty'
import type { Leases } from '../../core/leases.js'
import type { Holding, RevokeOutcome, Store, StoreTraits } from '../../store.js'
import { has, type Parsed } from '../parser/args.js'
import { EXIT, usageError } from '../exit.js'
import { holdingLine } from '../output/holdings.js'
import { print, printable, printError, say } from '../output/output.js'
import { suggest, type Target, targetOf } from '../stores/target.js'
import { keyOf, withLeases } from './common.js'

/** `holdfast revoke`: an operator's hand. Exit 1 when there is nothing to take back. */
export async function revoke(parsed: Parsed): Promise<number> {
  const key = keyOf(parsed)
  const target = targetOf(parsed)
  const force = has(parsed, 'force')
  let kept: Holding | null = null
  let traits: Partial<StoreTraits> = {}
  const ask = async (leases: Leases, store: Store): Promise<RevokeOutcome | 'declined'> => {
    traits = store.traits
    if (traits.revoke === 'force-only' && !force) {
      // To nobody it need not be said.
      if (!(await leases.inspect(key))) return { kind: 'absent' }
      throw usageError(
        `${target.place} cannot ask for a lease back; free it by force: ${suggest(target, 'revoke', key, '--force')}`,
      )
    }
    if (force && !has(parsed, 'yes') && !(await isMeant(leases, key))) return 'declined'
    const outcome = await leases.revoke(key, { force })
    if (outcome.kind !== 'refusing') return outcome
    const holding = await leases.inspect(key).catch(() => null)
    if (holding?.state !== 'kept') return outcome
    kept = holding
    return { kind: 'absent' }
  }
  const outcome = await withLeases(target, ask)
  if (outcome === 'declined') {
    say(`nothing was changed; to ask its holder instead: ${suggest(target, 'revoke', key)}`)
    return EXIT.no
  }
  if (has(parsed, 'json'))
    await print(
      `${JSON.stringify({ key, outcome: outcome.kind, ...('alsoFreed' in outcome && { alsoFreed: outcome.alsoFreed }) })}\n`,
    )
  else if (kept)
    say(
      `${holdingLine(kept)}; nobody holds it, who could be asked; free it at your risk: ${suggest(target, 'revoke', key, '--force')}`,
    )
  else say(describe(outcome, key, target, traits))
  return outcome.kind === 'absent' ? EXIT.no : EXIT.ok
}

/** Asks a person, again if another holder has the key by the time of the answer: that one was not spoken of. */
async function isMeant(leases: Leases, key: string): Promise<boolean> {
  if (!isatty(0) || !isatty(2))
    throw usageError('--force frees the key while its holder may be working; say --yes if that is meant')
  for (let spokenOf: bigint | null = null; ; ) {
    const holding = await leases.inspect(key)
    if (!holding || holding.fence === spokenOf) return true
    const again = spokenOf === null ? '' : 'meanwhile '
    const who = holding.label === undefined ? 'its holder' : holding.label
    const harm =
      holding.state === 'kept'
        ? 'What its last holder wrote may still be on its way'
        : `${who} may still be working, and another could begin beside it`
    const question = `${again}${holdingLine(holding)}. ${harm}. Free it now? [y/N] `
    if (!/^y(es)?$/i.test((await answerTo(`holdfast: ${printable(question)}`)).trim())) return false
    spokenOf = holding.fence
  }
}

/**
 * A line from the terminal, which edits it: in Node's own editing mode Ctrl-C would end the reading, not the command. No
 * line (Ctrl-D) is an empty one.
 */
async function answerTo(question: string): Promise<string> {
  await printError(question)
  const lines = createInterface({ input: process.stdin, terminal: false })
  try {
    for await (const line of lines) return line
    await printError('\n')
    return ''
  } finally {
    lines.close()
  }
}

function describe(
  outcome: RevokeOutcome,
  key: string,
  target: Target,
  { expiry, listsNames }: Partial<StoreTraits>,
): string {
  const name = JSON.stringify(key)
  // Where the store knows no names, these are words.
  const freed = outcome.alsoFreed?.map((each) => (listsNames ? JSON.stringify(each) : each)) ?? []
  const also = freed.length > 0 ? `; freed with it: ${freed.join(', ')}` : ''
  const told =
    expiry === 'session'
      ? 'at once, if it can be reached, and may work until it has stopped'
      : 'at the next heartbeat, and may work until then'
  switch (outcome.kind) {
    case 'freed':
      return `${name} is free now${also}; whoever held it is told ${told}`
    case 'refusing':
      return `asked for ${name} back: its holder is told, its renewals are refused; see when it is free: ${suggest(target, 'show', key)}`
    case 'asked':
      return `asked for ${name} back; its holder has not answered, and nothing makes it let go; free it at your risk: ${suggest(target, 'revoke', key, '--force')}`
    case 'absent':
      return `nobody holds ${name} (asked ${target.place})`
  }
}
