/** Refuses a JavaScript runtime that is too old. This file must load on the versions that it refuses. */

/**
 * Returns what is wrong with the runtime, or `undefined` if holdfast can run on it. Of the built-in methods that
 * holdfast uses, `getOrInsert()` was the last to arrive in every runtime.
 */
export function runtimeProblem(): string | undefined {
  if ('getOrInsert' in Map.prototype) return undefined
  const runtime = globalThis.navigator?.userAgent.replace('/', ' ') ?? `Node.js ${process.versions.node}`
  return `holdfast needs Node.js 26.1 or later, or a current Bun or Deno, but this is ${runtime}; upgrade it`
}
