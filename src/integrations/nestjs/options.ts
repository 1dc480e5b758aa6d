import { connect } from '../../connect/index.js'
import { MAX_MS } from '../../core/options.js'
import { createLeases, type Leases } from '../../leases.js'
import type { Store } from '../../store.js'
import * as check from '../../util/validate.js'
import { logger } from './framework.js'

/** The options of `connect()`, with either `url` or `store`. Warnings go to the NestJS logger by default. */
export interface HoldfastModuleOptions extends NonNullable<Parameters<typeof connect>[1]> {
  /** A store URL as for `connect()`, or several for a quorum. */
  readonly url?: Parameters<typeof connect>[0]
  /** A store on the application's own client, which must stay open until `onApplicationShutdown()`. */
  readonly store?: Store | undefined
  /**
   * How long the shutdown waits for running jobs and held leases, before it aborts them. Default 25,000.
   *
   * If a job ignores its signal, holdfast stops delaying the exit two seconds later. No other replica can run the job
   * until this run ends or its lease expires. A hook that awaits `pool.end()` still waits for a job that is stuck in a
   * query, so limit that wait, for example with `Promise.race()`.
   */
  readonly drainMs?: number | undefined
  /** With `false`, this process schedules no method. Default `true`. */
  readonly cronJobs?: boolean | undefined
}

/** What the class in `useClass` or `useExisting` implements. */
export interface HoldfastOptionsFactory {
  createHoldfastOptions(): HoldfastModuleOptions | Promise<HoldfastModuleOptions>
}

/** Takes one of `useFactory`, `useClass` and `useExisting`. */
export interface HoldfastModuleAsyncOptions {
  /** The modules that export the injected providers. */
  readonly imports?: readonly unknown[] | undefined
  /** The providers to pass to `useFactory`. */
  readonly inject?: readonly unknown[] | undefined
  /** Returns the options. */
  // biome-ignore lint/suspicious/noExplicitAny: as in NestJS, a factory need not declare the types of its parameters
  readonly useFactory?: ((...injected: any[]) => HoldfastModuleOptions | Promise<HoldfastModuleOptions>) | undefined
  /** A class that NestJS instantiates to get the options. */
  readonly useClass?: (new (...injected: never[]) => HoldfastOptionsFactory) | undefined
  /** An existing provider that supplies the options. */
  readonly useExisting?: (abstract new (...injected: never[]) => HoldfastOptionsFactory) | undefined
}

export const OPTIONS = Symbol('HoldfastModuleOptions')

export function asyncOptionProviders(options: HoldfastModuleAsyncOptions): object[] {
  check.knownOptions('forRootAsync', options, ['imports', 'inject', 'useFactory', 'useClass', 'useExisting'])
  const { inject = [], useFactory, useClass, useExisting } = options
  if ([useFactory, useClass, useExisting].filter(Boolean).length !== 1)
    throw new TypeError('HoldfastModule.forRootAsync: pass one of useFactory, useClass and useExisting')
  if (useFactory) return [{ provide: OPTIONS, inject, useFactory }]
  const create = (factory: HoldfastOptionsFactory) => factory.createHoldfastOptions()
  return [{ provide: OPTIONS, inject: [useClass ?? useExisting], useFactory: create }, ...(useClass ? [useClass] : [])]
}

/** A property, unlike the identity, survives the proxies that instrumentation puts around providers. */
const OWNED = Symbol('ownedByModule')

/** A test can override the provider with a mock or with `testLeases()`, which the module must not close. */
export const isOwnedByModule = (leases: Leases): boolean => Reflect.get(leases, OWNED) === true

export async function openLeases(options: HoldfastModuleOptions): Promise<Leases> {
  if (typeof options !== 'object' || options === null)
    throw new TypeError('HoldfastModule: the options must be an object, such as { url: process.env.LOCK_URL }')
  const { url, store, drainMs, cronJobs, ...others } = options
  if (drainMs !== undefined) check.duration('drainMs', drainMs, MAX_MS)
  if (cronJobs !== undefined) check.boolean('cronJobs', cronJobs)
  if (store && url !== undefined) throw new TypeError('HoldfastModule: pass either url or store')
  others.onWarning ??= ({ code, message }) => logger.warn(`[${code}] ${message}`)
  const leases = store ? createLeases(store, others) : await connect(url, others)
  return Object.defineProperty(leases, OWNED, { value: true })
}
