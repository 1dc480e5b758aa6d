import { EventEmitter } from 'node:events'

/** Stands in for the node-cron module with one task, whose events the test emits. */
export function cronModule(name: string, fields: { taskPath?: string; forkProcess?: EventEmitter } = {}) {
  const task = Object.assign(new EventEmitter(), { name }, fields).setMaxListeners(0)
  return { task, getTasks: () => new Map([['id', task]]) }
}
