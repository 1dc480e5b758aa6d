/** Adds certificates, the clock shim and other server versions to the Redis launcher. */
import { join } from 'node:path'
import {
  DURABLE_ARGS,
  type RedisServerOptions as LaunchOptions,
  redisServer as launchRedis,
  RedisServer,
} from '../../../lab/torture/servers/redis.js'
import { TOOLCHAINS, toolchainBin } from '../host/toolchains.js'
import { makeCertificates } from './certificates.js'
import { steppedClock } from './stepped-clock.js'

export { RedisServer }

export interface RedisServerOptions extends Pick<LaunchOptions, 'args' | 'password'> {
  /** Also listens for TLS on a second port. Default `false`. */
  readonly tls?: boolean
  /** Enables `stepClock`. Default `false`. */
  readonly clock?: boolean
  /** Runs this version instead of the `redis-server` on the PATH. */
  readonly toolchain?: 'redis72' | 'redis8' | 'valkey9'
}

/** Resolves when the server responds. The caller must call `end()`. */
export function redisServer({ tls, clock, toolchain, ...options }: RedisServerOptions = {}): Promise<RedisServer> {
  return launchRedis({
    ...options,
    tls: tls ? makeCertificates : undefined,
    clock: clock ? steppedClock : undefined,
    program: toolchain && join(toolchainBin(toolchain), TOOLCHAINS[toolchain].program),
  })
}

/** Starts a durable server with a persistence marker, so that it has no restart grace period. */
export async function establishedRedis(options: Omit<RedisServerOptions, 'args'> = {}): Promise<RedisServer> {
  const server = await redisServer({ ...options, args: DURABLE_ARGS })
  await server.send('SET', 'holdfast:fence', '1')
  await server.send('SET', 'holdfast:born', '0'.repeat(40))
  return server
}
