/** What is asked of the server about locks. None of it waits for a lock. */
import { StoreError } from '../../errors.js'
import { LockedError, type Questions, type Statement } from '../sql-session/backend.js'
import { Batches } from '../sql-session/batches.js'
import type { Session } from '../sql-session/session.js'
import { explained, LOCKED } from './damage.js'
import { type Asked, atLeast, needFences, raised, raisedTogether, rowsOf } from './fences.js'
import { bucketOf, SESSION_LOCK, TABLE } from './lock.js'

/** The driver compiles how to read each row whose columns it has not seen: they all go by one name. */
const one = (value: string): Statement => ({ text: `SELECT ${value} AS a` })

/** Returned instead of the result of `GET_LOCK` by a connection that has lost its session lock. */
const RESTARTED = '2'
const take = (id: string, seconds = 0): string =>
  `IF(IS_USED_LOCK(${SESSION_LOCK}) = CONNECTION_ID(), GET_LOCK('${id}', ${seconds}), ${RESTARTED})`

export const get = (id: string, seconds: number): Statement => ({ ...one(take(id, seconds)), isBackground: true })
export const letGo = (id: string) => one(`RELEASE_LOCK('${id}')`)
/** The connection that has it, or nothing. */
export const holderOf = (id: string) => one(`IS_USED_LOCK('${id}')`)

/** `1`, `0`, or nothing where the server says NULL, for each of the locks. */
async function each(session: Session, ids: readonly string[], question: (id: string) => string): Promise<string[]> {
  const answers = ids.map((id) => `IFNULL(${question(id)}, '')`)
  return (await session.run(one(`CONCAT_WS(',', ${answers.join(', ')})`))).split(',')
}

const free = (id: string) => `RELEASE_LOCK('${id}')`
const isOurs = (id: string) => `IS_USED_LOCK('${id}') = CONNECTION_ID()`

interface Having {
  /**
   * `takes`: its fence is being written, so nobody holds the key yet · `stuck`: that waits for the table, which somebody else has locked · `gone`: nobody
   * has the lock any more.
   */
  readonly state: 'has' | 'takes' | 'stuck' | 'gone'
  readonly label: string
}

/** Users see their own connections, and others' with the right PROCESS. */
export async function whoHas(session: Session, id: string): Promise<Having> {
  const state = `IF(info LIKE 'UPDATE ${TABLE}%${id}%', IF(state LIKE 'Waiting for%', 'stuck', 'takes'), 'has')`
  const text = `SELECT ${state}, CONCAT('connection ', id, ' of ', user, '@', host) FROM information_schema.processlist WHERE id = IS_USED_LOCK('${id}')`
  const [seen, label = ''] = (await session.run({ text })).split('\t')
  if (seen) return { state: seen as Having['state'], label }
  const pid = await session.run(holderOf(id))
  return { state: pid === '' ? 'gone' : 'has', label: `connection ${pid}` }
}

/** Longer than the server waits for a lock on the table: that it does is no sign that the connection is broken. */
const FENCE_PATIENCE_MS = 2_000

/** A statement about the table of fences. */
async function atFences(session: Session, statement: Statement): Promise<string> {
  try {
    return await session.run(statement, FENCE_PATIENCE_MS)
  } catch (error) {
    throw await explained((asked) => session.run(asked), session.place, error)
  }
}

const yes = (answer: string | undefined): string => (answer === '1' ? 'y' : 'n')

/** Others may write in between each time. */
const MAX_TRIES = 4

/** `g fence`, or `h` and who has it. */
async function acquire(
  session: Session,
  asked: Asked,
  isFenced: boolean,
  tries = 1,
): Promise<(string | Promise<string>)[]> {
  const untaken = asked.flatMap(([id = '', , turn]) => (turn === 'true' ? [] : [id]))
  try {
    const taken = untaken.length > 0 ? await each(session, untaken, take) : []
    if (taken.includes(RESTARTED)) {
      const why = 'the connection has lost its locks, so the server may have restarted'
      session.end(new Error(why))
      throw new StoreError(`${session.place}: ${why}`, 'none')
    }
    const answers = new Map(untaken.map((id, index) => [id, taken[index]]))
    const got = asked.filter(([id = '']) => (answers.get(id) ?? '1') === '1')
    const fences = await fencesFor(session, got, isFenced)
    return asked.map((one) => {
      const [id = ''] = one
      const fence = fences.get(id)
      return fence === undefined ? refusal(session, one, answers.get(id), isFenced, tries) : `g ${fence}`
    })
  } catch (error) {
    // An error after a lock was taken leaves it taken.
    if (untaken.length > 0 && !session.hasEnded) await each(session, untaken, free).catch((cause) => session.end(cause))
    throw error
  }
}

async function refusal(
  session: Session,
  one: Asked[number],
  answer: string | undefined,
  isFenced: boolean,
  tries: number,
): Promise<string> {
  const [id = '', , turn] = one
  // NULL is no answer: the statement was killed, or ran out of time or memory. The lock may stay all the same.
  if (answer === '') {
    await each(session, [id], free).catch((cause) => session.end(cause))
    throw new StoreError(`${session.place} gave no verdict on the lock`, 'none')
  }
  const { state, label } = await whoHas(session, id)
  if (state === 'stuck') throw new LockedError(session.place, LOCKED)
  // Let go of meanwhile: nobody is to be named.
  if (state === 'gone' && turn !== 'true' && tries < MAX_TRIES)
    return (await acquire(session, [one], isFenced, tries + 1))[0] ?? 'h '
  return `h ${state === 'has' ? label : ''}`
}

/** By lock; none for a lock that the session does not have any more. */
async function fencesFor(session: Session, asked: Asked, isFenced: boolean): Promise<ReadonlyMap<string, string>> {
  const fences = new Map<string, string>()
  const isFresh = asked.every(([, , turn]) => turn !== 'true')
  const left = isFenced && isFresh ? await shareFences(session, asked, fences) : asked
  for (const [id = '', floor = '0', turn] of left) {
    const raise = async () => (await atFences(session, raised(id, floor))).split(' ')[0] ?? '0'
    let fence = isFenced ? await raise() : '0'
    if (fence === '0' && (isFenced || turn === 'true')) {
      if (yes((await each(session, [id], isOurs))[0]) !== 'y') continue
      if (isFenced) {
        // Somebody has removed its row.
        await needFences((asked) => session.run(asked), session.place)
        fence = await raise()
        if (fence === '0') continue
      }
    }
    fences.set(id, fence)
  }
  return fences
}

/** Gives fences to as many as it can with one write, and says who is left. */
async function shareFences(session: Session, asked: Asked, fences: Map<string, string>): Promise<Asked> {
  const alone: (readonly string[])[] = []
  let [rest, newest] = [asked, 0n]
  for (let tries = 0; rest.length > 1 && tries < MAX_TRIES; tries++) {
    const together = raisedTogether(rest, newest)
    const numbers = together.fences(await atFences(session, together.statement))
    for (const [id, fence] of numbers ?? []) fences.set(id, fence)
    if (numbers) return alone
    // Others have just written, or some are far ahead of the clock.
    const found = rowsOf(rest)
    const { isFar, newest: latest } = found.read(await atFences(session, found.statement))
    alone.push(...rest.filter(isFar))
    rest = rest.filter((one) => !isFar(one))
    newest = latest
  }
  return [...alone, ...rest]
}

async function carriedOut(session: Session, asked: Asked, question: (id: string) => string): Promise<string[]> {
  const ids = asked.map(([id = '']) => id)
  return (await each(session, ids, question)).map(yes)
}

type Name = 'acquire' | 'release' | 'check' | 'poll' | 'raise'

export const questionsOf = (session: Session, isFenced: boolean): Questions =>
  new Batches<Name>(async (name, asked) => {
    if (name === 'acquire') return acquire(session, asked, isFenced)
    if (name === 'release') return carriedOut(session, asked, free)
    if (name === 'poll') return carriedOut(session, asked, (id) => `IS_FREE_LOCK('${id}')`)
    if (name === 'check') return carriedOut(session, asked, isOurs)
    return asked.map(([id = '', floor = '0']) => atFences(session, atLeast(bucketOf(id), floor)))
  })
