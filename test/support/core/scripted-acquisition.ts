/** Runs `Acquisition` in virtual time against a store whose replies are given in advance. */
import assert from 'node:assert/strict'
import { Acquisition } from '../../../src/core/acquisition.js'
import { Registry } from '../../../src/core/registry.js'
import { OptionsResolver, resolveSettings } from '../../../src/core/resolve-options.js'
import { virtualEnvironment } from '../../../src/verification/simulation/virtual-environment.js'

/** The clock does not start at zero, where adding a start time and subtracting it would look the same. */
const START = 50_000
const ROUND_TRIP_MS = 10

/** A reply that never arrives. */
export const SILENCE = Symbol('silence')
/** A reply that takes `ms` instead of the usual 10 ms. */
export const after = (ms, reply) => ({ ms, reply })

/**
 * The store answers acquire requests with `replies` in order, and repeats the last one. It rejects with a reply that is
 * an error. Owner tokens are named A, B, C and so on. The TTL is 1 s, the call timeout 100 ms, and a deadline 2 ms
 * short of the TTL. `store` adds members to the store, and the remaining options are those of `createLeases()`.
 */
export function scripted(replies, { store: members = {}, probeMs = 0, ...given } = {}) {
  const env = virtualEnvironment(1, { offsetMs: START })
  const { clock } = env
  const now = () => clock.now() - START
  /** The requests in order, as in `acquire A` and `release A`. */
  const sent = []
  const requests = []
  const watches = []
  const warnings = []
  const respond = (scriptedReply) => {
    const { ms = ROUND_TRIP_MS, reply = scriptedReply } = Object(scriptedReply)
    return new Promise((resolve, reject) => {
      if (reply !== SILENCE) clock.timer(ms, () => (reply instanceof Error ? reject(reply) : resolve(reply)))
    })
  }
  const unused = () => assert.fail('an acquisition does not make this call')
  const store = {
    name: 'scripted',
    traits: { scope: 'network', lockDelay: true, fenceFloor: true, ttlMinMs: 1, ttlMaxMs: 60_000 },
    acquire(claim, call) {
      sent.push(`acquire ${claim.owner}`)
      requests.push({ at: now(), claim, call })
      return respond(replies[Math.min(requests.length, replies.length) - 1])
    },
    release({ owner }) {
      sent.push(`release ${owner}`)
      return respond({ kind: 'released' })
    },
    async watch({ owner }, hint) {
      const watch = { owner, hint, isOpen: true }
      watches.push(watch)
      return { sinceAsked: true, close: () => Object.assign(watch, { isOpen: false }) }
    },
    probe: () => respond(after(probeMs, { partial: members.isSharded })),
    renew: unused,
    inspect: unused,
    revoke: unused,
    close: unused,
    ...members,
  }
  // Without jitter, each backoff is as long as it can be.
  let tokens = 0
  const random = { id: () => String.fromCharCode(65 + tokens++), next: () => 1 }
  const options = { ttlMs: 1000, callTimeoutMs: 100, driftRatio: 0, label: 'we', ...given }
  const observers = new Set()
  const settings = resolveSettings(store, { ...options, environment: { ...env, random } }, observers)
  const registry = new Registry(store, clock)

  const scene = {
    clock,
    registry,
    observers,
    sent,
    requests,
    watches,
    /** Every warning, without the usual removal of repeats. */
    warnings,
    onWarning() {},
    codes: () => warnings.map(({ code }) => code.replace('HOLDFAST_', '')),
    times: () => requests.map(({ at }) => at),
    /** Advances to `ms` after the start. */
    until: (ms) => env.advance(ms - now()),

    /**
     * Starts a call. Its `state` is `pending`, `granted`, `busy` or `failed`, and `at` is when it ended. `extras` are
     * the members of `AcquireRequest` that only patterns and jobs set. `from` is the registry of another instance.
     */
    acquire({ key = 'k', from = registry, extras = {}, ...callOptions } = {}) {
      const request = { ...resolver.resolve('wait', { heartbeat: false, ...callOptions }), ...extras }
      const call = { state: 'pending', request, cancel: (reason) => acquisition.cancel(reason) }
      const acquisition = new Acquisition(from, { namespace: 'default', name: key }, request, false, (result) => {
        assert.equal(call.state, 'pending', 'the call ended twice')
        call.at = now()
        if ('isBusy' in result)
          Object.assign(call, { state: result.isBusy ? 'busy' : 'failed', error: result.toError() })
        else Object.assign(call, { state: 'granted', lease: result })
      })
      acquisition.start()
      return call
    },

    /** Makes one call, and returns it when 5 s have passed. */
    async run(callOptions = {}) {
      const call = scene.acquire(callOptions)
      await env.advance(5000)
      return call
    },

    /** Returns the registry of a second `Leases` instance in the same process. */
    secondInstance: () => new Registry(store, clock),
  }
  const warn = (code, message, cause) => {
    warnings.push({ at: now(), code, message, cause })
    scene.onWarning()
  }
  const resolver = new OptionsResolver(store, { ...settings, warn }, options)
  return scene
}
