/** The record that keeps what leaves a job's history. See `docs/internals/formats.md`. */

import { cutText } from '../../util/cut-text.js'
import { redactText } from '../../util/redact.js'
import { ARCHIVE_SUFFIX } from '../../util/reserved-names.js'
import { isRun, MAX_VALUE_LENGTH, OUTCOMES, type StoredRun } from '../history/format.js'
import type { HistoryRecord } from '../history/record.js'
import { type Check, isInteger, isNumber, isText, isTime, listOf, nullable, objectOf, tupleOf } from '../shapes.js'
import { isOutweighed, wasInterrupted } from '../shutdowns.js'
import { latestValue, type SideRecord, sideRecord, stringify } from '../side-record.js'

export const MAX_RECENT_RUNS = 100
/** As stored, where a character outside ASCII takes six. */
const MAX_MESSAGE_LENGTH = 2_000
const MAX_STACK_LENGTH = 800
const MAX_READ_LENGTH = 16_384

/** `outcome` is an index of `OUTCOMES`. `amount` is the duration or, for missed times, their number. */
type ArchivedRun = readonly [order: number, outcome: number, at: number | null, amount: number | null]

export interface StoredMessage extends Pick<StoredRun, 'fence' | 'startedAt'> {
  readonly text: string
  /** The first frames. */
  readonly stack?: string
}

export interface Archive {
  readonly order: number
  /** Newest first. `running` means that no end was recorded. */
  readonly runs: readonly ArchivedRun[]
  readonly failure?: StoredRun | undefined
  readonly message?: StoredMessage | undefined
}

export const NO_ARCHIVE: Archive = { order: 0, runs: [] }

export const archiveRecord = (key: string): SideRecord => sideRecord(key, ARCHIVE_SUFFIX, 'earlier runs')

const isOutcome: Check = (index) => isInteger(index) && (index as number) in OUTCOMES

const isValid = objectOf(
  { runs: listOf(tupleOf(isNumber, isOutcome, nullable(isTime), nullable(isNumber))) },
  { failure: isRun, message: objectOf({ text: isText }, { stack: isText, fence: isText, startedAt: isTime }) },
)

export const parseArchive = (key: string, values: readonly string[], skipsDamaged = false): Archive =>
  latestValue<Archive>(archiveRecord(key), values, { kind: 'archive', isValid, skipsDamaged }) ?? NO_ARCHIVE

/** Drops old runs until the value fits. A list of failed items is left out, because it would displace them. */
export function encodeArchive(archive: Archive): string {
  const failure = archive.failure && { ...archive.failure, failedSteps: undefined }
  for (let count = MAX_RECENT_RUNS; ; count--) {
    const value = stringify({ archive: 1, ...archive, failure, runs: archive.runs.slice(0, count) })
    if (value.length <= MAX_VALUE_LENGTH || count === 0) return value
  }
}

/** An error's message says the most at its start, and a command's output at its end. */
export function shortenMessage(message: string, keep: 'start' | 'end', maxLength = MAX_MESSAGE_LENGTH): string {
  // After the cut, a display could no longer recognise a password.
  const text = keep === 'start' ? redactText(cutText(message, MAX_READ_LENGTH)) : redactEnd(message)
  for (let length = maxLength; ; length = Math.floor(length * 0.95)) {
    const cut = keep === 'start' ? `${text.slice(0, length)}…` : `…${text.slice(-length)}`
    const kept = (text.length <= length ? text : cut).toWellFormed()
    if (stringify([kept]).length <= maxLength) return kept
  }
}

/** Of a very long word, such as compact JSON, this leaves what follows the last place where a password could end. */
const CUT_WORD = /^\S{0,8192}(?:\S*@)?[^\s&"\\]*/

/** Long output has been cut already, at a whole character, so its first word may be the rest of a password. */
function redactEnd(output: string): string {
  const text = redactText(output.slice(-MAX_READ_LENGTH))
  return Buffer.byteLength(output) < MAX_READ_LENGTH - 3 ? text : text.replace(CUT_WORD, '…')
}

export const shortenStack = (stack: string): string => shortenMessage(stack, 'start', MAX_STACK_LENGTH)

/** Leaves out the entry that may still be running. */
export function endedRuns({ runs }: HistoryRecord): StoredRun[] {
  const latest = runs.find(({ attempt }) => attempt > 0)
  return runs.filter((run) => run !== latest || run.outcome !== 'running')
}

/** The history decides about the period that it covers, because it revises and withdraws entries. */
export const precedes = ({ runs, cleared }: HistoryRecord, order: number): boolean =>
  order > cleared && order < (runs.at(-1)?.order ?? Number.POSITIVE_INFINITY)

/** Adds the entries of a history. Another process may have added those of a later one already. */
export function withHistory(archive: Archive, record: HistoryRecord): Archive {
  const ended = endedRuns(record)
  const follows = (order: number) => order > (ended[0]?.order ?? record.cleared)
  const isKept = (order: number) => precedes(record, order) || follows(order)
  const runs = [...archive.runs.filter(([order]) => isKept(order)), ...ended.map(toArchived)]
  // The newest entry may yet be resumed.
  const isExcused = (run: StoredRun) =>
    wasInterrupted(run) && (run === record.runs[0] || isOutweighed(record, Number(run.slot), run.attempt))
  const failures = ended.filter((run) => run.outcome !== 'succeeded' && run.outcome !== 'missed' && !isExcused(run))
  if (archive.failure && isKept(archive.failure.order)) failures.push(archive.failure)
  const [failure] = failures.sort((a, b) => b.order - a.order)
  // Nothing shows the message of an earlier failure, and it can be a secret.
  const isOfMessage = ({ startedAt }: StoredRun) => startedAt === archive.message?.startedAt
  const isSuperseded = failures.some(isOfMessage) && failure && !isOfMessage(failure)
  return { ...archive, runs: runs.sort(([a], [b]) => b - a), failure, ...(isSuperseded && { message: undefined }) }
}

/** Like `withHistory`, for a history that has the end of the message's run. A later failure keeps its own message. */
export function withMessage(archive: Archive, record: HistoryRecord, message: StoredMessage): Archive {
  const other = withHistory(archive, record)
  const startedAt = other.message?.startedAt
  const isLate = startedAt !== undefined && startedAt === other.failure?.startedAt && startedAt !== message.startedAt
  return isLate ? other : withHistory({ ...archive, message }, record)
}

function toArchived({ order, outcome, slot, startedAt, endedAt, count = 1 }: StoredRun): ArchivedRun {
  const durationMs = startedAt === undefined || endedAt === undefined ? null : Math.max(endedAt - startedAt, 0)
  const at = startedAt ?? (typeof slot === 'number' ? slot : null)
  return [order, OUTCOMES.indexOf(outcome), at, outcome === 'missed' ? count : durationMs]
}
