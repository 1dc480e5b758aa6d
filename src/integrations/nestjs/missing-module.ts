/** Notices an application that has replaced `@Cron`, but still imports only `ScheduleModule`. */
import { systemEnvironment, type Timer } from '../../runtime/environment.js'
import { logger } from './framework.js'

/** The module is normally configured in the same tick as the decorators run, but imports can be asynchronous. */
const PATIENCE_MS = 5_000

let isConfigured = false
let timer: Timer | undefined

export function expectModule(subject: string): void {
  if (isConfigured) return
  const message = `${subject} does nothing until the application imports HoldfastModule.forRoot().`
  timer ??= systemEnvironment().clock.timer(PATIENCE_MS, () => logger.warn(message), { keepAlive: false })
}

export function noteModule(): void {
  isConfigured = true
  timer?.cancel()
}
