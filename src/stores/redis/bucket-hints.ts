import { StoreError } from '../../errors.js'
import type { CallOptions, Watch } from '../../store.js'
import { cancellationOf, unlessAborted } from '../../util/cancellation.js'
import type { ClusterNodes } from './cluster-nodes.js'
import type { Ear, Ears, Hints } from './hints.js'
import { isSharded } from './keys.js'
import { UNCANCELLED } from './uncancelled.js'

/** A watch that goes where its bucket goes. */
class Following implements Watch {
  readonly ear: Ear
  readonly sinceAsked: boolean
  readonly #onHint: () => void
  readonly #onClose: (watch: Following) => void
  #inner: Watch | undefined
  #closed = false

  constructor(ear: Ear, onHint: () => void, onClose: (watch: Following) => void) {
    this.ear = ear
    this.sinceAsked = ear.sinceAsked ?? false
    this.#onHint = onHint
    this.#onClose = onClose
  }

  async listenTo(hints: Hints, call: CallOptions): Promise<void> {
    this.#inner?.close()
    this.#inner = undefined
    const inner = await hints.listen(this.ear, this.#onHint, call)
    if (this.#closed || this.#inner) return inner.close()
    this.#inner = inner
  }

  /** Something may have been told while nobody listened. */
  async moveTo(hints: Hints): Promise<void> {
    await this.listenTo(hints, UNCANCELLED)
    if (!this.#closed) this.#onHint()
  }

  close(): void {
    this.#closed = true
    this.#inner?.close()
    this.#onClose(this)
  }
}

/**
 * Notifications for the leases of one bucket, from the node that serves its slot. Whoever asks for a lease of the bucket notices that it is
 * another one by now, and all who wait for one ask from time to time.
 */
export class BucketHints implements Ears {
  readonly #nodes: ClusterNodes
  readonly #bucket: number
  readonly #watches = new Set<Following>()
  #hints: Hints | undefined

  constructor(nodes: ClusterNodes, bucket: number) {
    this.#nodes = nodes
    this.#bucket = bucket
  }

  hears(channel: string): boolean {
    return this.#present()?.hears(channel) ?? false
  }

  async listen(ear: Ear, onHint: () => void, call: CallOptions): Promise<Watch> {
    // Revocations are told to the whole cluster.
    if (!isSharded(ear.channel)) return this.#nodes.hints.listen(ear, onHint, call)
    if (!this.#present()) await unlessAborted(this.#nodes.look(), cancellationOf(call))
    const hints = this.#present()
    if (!hints) throw new StoreError(`${this.#nodes.place}: no node serves what is listened for`, 'none')
    const watch = new Following(ear, onHint, (closed) => this.#watches.delete(closed))
    this.#watches.add(watch)
    try {
      await watch.listenTo(hints, call)
    } catch (error) {
      watch.close()
      throw error
    }
    return watch
  }

  tell(channel: string, message: string): void {
    this.#hints?.tell(channel, message)
  }

  doubt(channel: string): void {
    this.#hints?.doubt(channel)
  }

  /** The nodes are shared, and closed by who made them. */
  close(): void {}

  #forget(): void {
    this.#hints = undefined
  }

  #present(): Hints | undefined {
    const hints = this.#nodes.owner(this.#bucket)?.hints
    if (hints === this.#hints || !hints) return this.#hints
    const before = this.#hints
    this.#hints = hints
    for (const watch of this.#watches) {
      // The next one who asks finds that they have not moved.
      watch.moveTo(hints).catch(() => this.#hints === hints && this.#forget())
      before?.doubt(watch.ear.channel)
    }
    return hints
  }
}
