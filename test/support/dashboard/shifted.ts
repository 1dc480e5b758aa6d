/** Lets a replica on a real server live at another time of day. */
import { systemEnvironment } from '../../../src/runtime/environment.js'

/** The wall clock is `shift.ms` ahead. A sleeping schedule notices a change late, so start it again. */
export function shiftedEnvironment(shift: { ms: number }) {
  const real = systemEnvironment()
  const clock = new Proxy(real.clock, {
    get(target, name) {
      if (name === 'wall') return () => target.wall() + shift.ms
      return typeof target[name] === 'function' ? target[name].bind(target) : target[name]
    },
  })
  return { ...real, clock }
}

/** Returns a daily schedule in UTC, and its planned time that is `fromNowMs` away. */
export function dailyAt(fromNowMs: number) {
  const time = new Date(Math.floor((Date.now() + fromNowMs) / 1000) * 1000)
  const cron = `${time.getUTCSeconds()} ${time.getUTCMinutes()} ${time.getUTCHours()} * * *`
  return { time, options: { cron, timeZone: 'UTC', onError() {} } }
}
