/** Source text that throws in work whose signal is in use, and reports what became of each use. */
export const FAILED_WORK = `
  async function failWork(leases) {
    const { setTimeout: delay } = await import('node:timers/promises')
    const rival = await leases.acquire('busy')
    const heard = []
    let given, running, waiting
    const work = ({ signal }) => {
      given = signal
      signal.addEventListener('abort', () => heard.push('listener'))
      signal.addEventListener('abort', () => heard.push('capture'), { capture: true })
      signal.onabort = () => heard.push('onabort')
      running = delay(200, 'finished', { signal }).catch(() => 'aborted')
      waiting = leases.run('busy', { signal, waitMs: 30_000 }, () => 'started').catch((error) => error.reason)
      throw new Error('declined')
    }
    const error = await leases.run('k', work).catch(({ message }) => message)
    const next = await delay(1, 'started', { signal: given }).catch(() => 'refused')
    const outcomes = { error, heard, running: await running, waiting: await waiting, next }
    await rival.release()
    return JSON.stringify(outcomes)
  }`

export const FAILED_WORK_RESULT = {
  error: 'declined',
  heard: [],
  running: 'finished',
  waiting: 'work-failed',
  next: 'refused',
}
