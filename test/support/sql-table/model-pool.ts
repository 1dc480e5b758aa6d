/** A pool of `pg` or `mysql2` and its server, in virtual time. */

/** Like the drivers, it reports only a login that begins at once, and none that begins for a request in its queue. */
export function modelPool(settings, clock, log) {
  const isPg = settings.driver === 'pg'
  const state = { places: 0, idle: 0, hasEnded: false, server: ['answers', 10], ids: 0, refusedAt: [] }
  const queue = []
  const logins = new Set()
  const pulse = () => {
    while (queue.length > 0 && (state.idle > 0 || state.places < settings.size)) serve(queue.shift())
  }
  const vacate = () => {
    state.places--
    pulse()
  }
  const release = () => {
    state.idle++
    pulse()
  }
  /** A `connect` listener's queries run for `listenerMs` after the pool has lent a new connection. */
  const lend = (request, listenerMs = 0) => {
    const busyUntil = clock.now() + listenerMs
    request.resolve({ id: {}, isBusy: () => clock.now() < busyUntil, release, discard: vacate })
  }
  function serve(request, onLogin?) {
    request.timer?.cancel()
    if (state.idle === 0) return logIn(request, onLogin)
    state.idle--
    lend(request)
  }
  function logIn(request, onLogin) {
    const id = state.ids++
    const [mode, ms] = state.server
    const timers = []
    const after = (delayMs, callback) => timers.push(clock.timer(delayMs, callback))
    let stage = settings.lookupMs ? 'lookup' : 'login'
    let isAside = false
    let isClosed = false
    const finish = () => {
      for (const timer of timers) timer.cancel()
      return logins.delete(login)
    }
    const fail = (why = 'reset') => {
      if (!finish()) return
      if (why === 'refused' && onLogin) state.refusedAt.push(clock.now())
      if (!isAside) vacate()
      request.reject(new Error(why))
    }
    const answer = () => {
      if (isAside || isClosed) return fail('too late')
      if (!finish()) return
      if (!isPg) return lend(request)
      stage = 'in-use'
      after(settings.hookMs, () => lend(request, settings.listenerMs))
    }
    const login = { answer, fail, isKnown: Boolean(onLogin) }
    logins.add(login)
    state.places++
    log('login', id, mode)
    if (settings.lookupMs) after(settings.lookupMs, () => (stage = 'login'))
    if (mode === 'answers') after(settings.lookupMs + ms, answer)
    if (mode === 'refuses') after(settings.lookupMs + ms, () => fail('refused'))
    // The store takes over the timer of mysql2. That of pg can fire slightly early.
    if (settings.timeoutMs && (isPg || !onLogin)) after(settings.timeoutMs - 1, () => fail('timeout'))
    const setAside = () => {
      if (mode === 'unreachable' || stage === 'lookup' || state.hasEnded || !logins.has(login)) return false
      log('aside', id)
      isAside = true
      request.onAside()
      // mysql2 serves its queue in the next tick.
      state.places--
      queueMicrotask(pulse)
      return true
    }
    onLogin?.({
      maxGapMs: isPg ? 1_750 : 8_000,
      timeoutMs: () => (stage !== 'in-use' && settings.timeoutMs) || undefined,
      stage: () => stage,
      close() {
        log(stage === 'in-use' ? 'close-in-use' : 'close', id)
        // A closed socket delivers no answer, although the pool learns of the failure only later.
        isClosed = true
        after(settings.closeMs, () => fail('closed'))
      },
      ...(!isPg && { setAside }),
    })
  }
  const isFull = () => !state.hasEnded && state.idle === 0 && state.places >= settings.size
  const pool = {
    size: settings.size,
    isDedicated: settings.isDedicated,
    neverWaits: settings.neverWaits,
    idleCount: () => (state.hasEnded ? 0 : state.idle),
    isFull,
    hasEnded: () => state.hasEnded,
    hasQueue: () => queue.length > 0,
    checkOut: (onLogin?, onAside?) =>
      new Promise((resolve, reject) => {
        const request = { resolve, reject, onAside }
        if (state.hasEnded) return reject(new Error('ended'))
        if (!isFull()) return serve(request, onLogin)
        if (settings.neverWaits) return reject(new Error('full'))
        queue.push(request)
        const expire = () => queue.splice(queue.indexOf(request), 1)[0].reject(new Error('queue timeout'))
        if (isPg && settings.timeoutMs) request.timer = clock.timer(settings.timeoutMs, expire)
      }),
  }
  return { pool, state, logins }
}
