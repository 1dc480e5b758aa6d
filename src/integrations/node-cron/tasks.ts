/** Learns from node-cron's tasks how a run has ended, which node-cron does not tell a coordinator. */
import type { ChildProcess } from 'node:child_process'

/** The `node-cron` module, as your application has imported it. */
export interface NodeCron {
  getTasks(): ReadonlyMap<string, { readonly name?: string | undefined }>
}

interface TaskEvent {
  readonly date: Date
  readonly execution?: { readonly reason?: string; readonly error?: unknown; readonly result?: unknown }
}

interface Task {
  readonly name?: string | undefined
  /** Only a background task has these two. They are not part of node-cron's declared types. */
  readonly taskPath?: string
  readonly forkProcess?: ChildProcess
  on(event: string, listener: (event: TaskEvent) => void): void
  off(event: string, listener: (event: TaskEvent) => void): void
}

/** Follows one tick, from before its key is requested until `stop()`. Several tasks can have the same name. */
export class TickWatch {
  readonly isBackground: boolean
  /** Set when the task reports its end, or its process ends. */
  outcome: { readonly error: unknown } | { readonly result: unknown } | undefined
  readonly #unsubscribes: (() => void)[] = []
  /** The tasks that may be the one that runs this tick. */
  #candidates: Set<Task>

  /** Calls `onExit` if the task's process ends, because node-cron then never completes the run. */
  constructor(cron: NodeCron, name: string, slot: Date, onExit: () => void) {
    const tasks = [...cron.getTasks().values()].filter((task) => task.name === name) as Task[]
    if (tasks.length === 0)
      throw new TypeError(
        `the node-cron module that runCoordinator() received has no task ${JSON.stringify(name)}. Pass the module ` +
          'that schedules the task: import and require() load separate copies',
      )
    this.isBackground = tasks.some(({ taskPath }) => taskPath !== undefined)
    this.#candidates = new Set(tasks)
    for (const task of tasks) {
      this.#on(task, 'execution:started', slot, () => {
        this.#candidates = new Set([task])
      })
      this.#on(task, 'execution:finished', slot, ({ execution }) => {
        this.outcome = { result: execution?.result }
      })
      this.#on(task, 'execution:failed', slot, ({ execution }) => {
        this.outcome = { error: execution?.error }
      })
      this.#watchProcess(task, onExit)
    }
  }

  stop(): void {
    for (const unsubscribe of this.#unsubscribes) unsubscribe()
  }

  #on(task: Task, name: string, slot: Date, handle: (event: TaskEvent) => void): void {
    const listener = (event: TaskEvent) => {
      if (event.date.getTime() === slot.getTime() && event.execution?.reason !== 'invoked') handle(event)
    }
    task.on(name, listener)
    this.#unsubscribes.push(() => task.off(name, listener))
  }

  /** node-cron has no event for an exit with code 0 or by SIGTERM. Unlike `exit`, `close` follows the last message. */
  #watchProcess(task: Task, onExit: () => void): void {
    const child = task.forkProcess
    if (!child) return
    const onClose = (code: number | null, signal: string | null) => {
      if (!this.#candidates.delete(task) || this.#candidates.size > 0) return
      this.outcome ??= { error: new Error(`the task's process ended with ${signal ?? `exit code ${code}`} in its run`) }
      onExit()
    }
    child.once('close', onClose)
    this.#unsubscribes.push(() => child.off('close', onClose))
  }
}
