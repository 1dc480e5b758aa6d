import { createHash } from 'node:crypto'
import { StoreError } from '../../errors.js'
import { nextEventLoopTurn } from '../../runtime/environment.js'
import { cancellationOf, cancelledError } from '../../util/cancellation.js'
import type { Asker } from './client.js'
import type { Connection } from './connection.js'
import { type Asked, Item, Unanswered } from './item.js'
import { isSharded, type KeySpace } from './keys.js'
import { Replicated } from './replicas.js'
import { isDemoted, itemError, nonsense, textOf } from './replies.js'
import { type StepName, scriptText } from './scripts.js'
import { UNCANCELLED } from './uncancelled.js'

/** The most that one script does, so that it keeps the server from others for well under a millisecond. */
const MAX_ITEMS = 64
const REMEMBERED_LIVES = 4

const LAST_WORDS: Asked = { signal: cancellationOf(UNCANCELLED), patienceMs: 1_000, whole: true }

/** Questions that travel together. */
class Batch implements Asker {
  readonly connection: Connection
  readonly step: StepName
  items: Item[]
  readonly #steps: Steps
  #whole = false

  constructor(steps: Steps, connection: Connection, step: StepName, item: Item) {
    this.#steps = steps
    this.connection = connection
    this.step = step
    this.items = [item]
  }

  send(): void {
    this.items = this.items.filter(({ signal }) => !signal.aborted)
    if (this.items.length === 0) return
    let patienceMs = Number.POSITIVE_INFINITY
    for (const item of this.items) {
      item.sent()
      this.#whole ||= item.whole
      if (item.patienceMs < patienceMs) patienceMs = item.patienceMs
    }
    const command = this.#steps.command(this, this.#whole)
    const replicas = this.step === 'acquire' || this.step === 'renew' ? this.#steps.waitReplicas : 0
    if (replicas === 0) this.connection.send(command, patienceMs, this)
    else new Replicated(this.connection, replicas, this).send(command, patienceMs)
  }

  /** `doubt`: why a yes in it does not count. */
  answered(reply: unknown, doubt: StoreError | null = null): void {
    try {
      deliver(this.connection, this.items, textOf(reply), doubt)
    } catch (error) {
      this.#reject(error)
    }
  }

  /** Sent whole, where it is the first time in this server life. */
  failed(error: unknown): void {
    if (this.#whole || !isUnknownScript(error)) return this.#reject(error)
    for (const item of this.items) item.unsent()
    this.#whole = true
    this.send()
  }

  #reject(error: unknown): void {
    for (const item of this.items) item.reject(error)
  }
}

/** Sends steps to the server; those that are asked for together travel together, and a lone one at once. */
export class Steps {
  readonly #keys: KeySpace
  readonly #gathered = new Map<StepName, Batch>()
  readonly #scripts = new Map<string, Map<StepName, { readonly text: string; readonly sha: string }>>()
  readonly #unanswered = new Unanswered()

  readonly waitReplicas: number

  constructor(keys: KeySpace, waitReplicas: number) {
    this.#keys = keys
    this.waitReplicas = waitReplicas
  }

  /**
   * The script's answer for one key; `arg` is what the script's comment lists, with blanks between.
   * @throws StoreError; OtherLifeError where it may be asked again on a new connection.
   */
  ask(connection: Connection, step: StepName, key: string, arg: string, asked: Asked): Promise<string> {
    if (asked.signal.aborted) return Promise.reject(cancelledError(asked.signal))
    return new Promise((resolve, reject) => {
      this.#gather(
        connection,
        step,
        new Item(connection, key, arg, step === 'acquire' ? this.#unanswered : null, asked, resolve, reject),
        asked.when,
      )
    })
  }

  /** Releases where a claim of that owner is unanswered and others are asked elsewhere by now. */
  releaseBehind(key: string, arg: string, answered: (answer: string) => void): void {
    for (const { connection } of this.#unanswered.take(arg))
      if (!connection.usable) this.ask(connection, 'release', key, arg, LAST_WORDS).then(answered, () => {})
  }

  #gather(connection: Connection, step: StepName, item: Item, when: Asked['when'] = 'now'): void {
    const gathered = this.#gathered.get(step)
    if (gathered?.connection === connection && gathered.items.length < MAX_ITEMS) {
      gathered.items.push(item)
      return
    }
    const batch = new Batch(this, connection, step, item)
    if (when === 'now' && connection.idle) return batch.send()
    this.#gathered.set(step, batch)
    const flush = () => {
      if (this.#gathered.get(step) === batch) this.#gathered.delete(step)
      batch.send()
    }
    if (when === 'now') process.nextTick(flush)
    else void nextEventLoopTurn().then(flush)
  }

  /** `whole`: the text of the script and not its hash. */
  command({ connection, step, items }: Batch, whole: boolean): string[] {
    const { text, sha } = this.#script(connection.life.runId, step)
    const counts = step === 'acquire' || step === 'renew'
    const keys = items.length * (step === 'renew' ? 1 : 2) + (counts ? 1 : 0)
    const command = [whole ? 'EVAL' : 'EVALSHA', whole ? text : sha, String(keys)]
    if (counts) command.push(this.#keys.counter.value)
    for (const { key } of items) command.push(key)
    if (step !== 'renew') for (const { key } of items) command.push(this.#keys.line(key))
    for (const { arg } of items) command.push(arg)
    command.push(connection.mark)
    return command
  }

  #script(runId: string, step: StepName): { readonly text: string; readonly sha: string } {
    let scripts = this.#scripts.get(runId)
    if (!scripts) {
      if (this.#scripts.size >= REMEMBERED_LIVES) this.#scripts.delete(this.#scripts.keys().next().value as string)
      scripts = new Map()
      this.#scripts.set(runId, scripts)
    }
    let script = scripts.get(step)
    if (!script) {
      const text = scriptText(step, runId, isSharded(this.#keys.counter.value) ? 'SPUBLISH' : 'PUBLISH')
      script = { text, sha: createHash('sha1').update(text).digest('hex') }
      scripts.set(step, script)
    }
    return script
  }
}

const isUnknownScript = (error: unknown): boolean =>
  error instanceof StoreError && error.cause instanceof Error && error.cause.message.startsWith('NOSCRIPT')

function refused(connection: Connection, answer: string): StoreError {
  const error = itemError(answer, connection.place)
  if (isDemoted(error)) connection.retire()
  return error
}

/** @throws StoreError where the reply is for none of them. */
function deliver(connection: Connection, items: readonly Item[], reply: string, doubt: StoreError | null): void {
  const end = reply.indexOf('\n')
  const first = end < 0 ? reply : reply.slice(0, end)
  if (first !== 'ok') {
    if (first.startsWith('? ')) throw connection.replaced()
    if (first.startsWith('e ')) throw refused(connection, first)
    if (!first.startsWith('ok ')) throw nonsense(reply)
  }
  const answers = end < 0 ? [] : reply.slice(end + 1).split('\n')
  if (answers.length !== items.length) throw nonsense(reply)
  if (first !== 'ok') connection.mark = first.slice(3)
  for (let i = 0; i < items.length; i++) {
    const [item, answer] = [items[i] as Item, answers[i] as string]
    if (answer.startsWith('e ')) item.reject(refused(connection, answer))
    else if (doubt && (answer === 'y' || answer.startsWith('g '))) item.reject(doubt)
    else item.resolve(answer)
  }
}
