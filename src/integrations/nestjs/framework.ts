/** The parts of NestJS that holdfast uses. It is an optional peer, so the declarations must not import it. */
// @ts-expect-error NestJS is not installed with the source.
import { Logger as NestLogger } from '@nestjs/common'
// @ts-expect-error Likewise.
import { ModulesContainer as NestModulesContainer } from '@nestjs/core'

export interface ProviderRef {
  readonly instance: unknown
  readonly isTransient: boolean
  isDependencyTreeStatic(): boolean
}

export interface ModuleRef {
  readonly metatype: unknown
  readonly providers: ReadonlyMap<unknown, ProviderRef>
  readonly controllers: ReadonlyMap<unknown, ProviderRef>
  /** NestJS sorts the modules by this before it calls the first lifecycle hook. */
  distance: number
}

export type ModulesContainer = ReadonlyMap<string, ModuleRef>
export const ModulesContainer: unknown = NestModulesContainer

type Logger = Record<'log' | 'warn' | 'error', (message: unknown) => void>

export const loggerOf = (job: string): Logger => new NestLogger(`Holdfast ${job}`)
export const logger: Logger = new NestLogger('Holdfast')

/** NestJS loads `reflect-metadata`, which adds these functions. */
export const metadata = Reflect as unknown as {
  defineMetadata(key: unknown, value: unknown, target: object, member?: PropertyKey): void
  getOwnMetadata<T>(key: unknown, target: object, member?: PropertyKey): T | undefined
}
