import assert from 'node:assert/strict'
import type { Key } from '../../../store.js'
import type { Check } from '../check.js'
import type { CheckContext, Hold } from '../context.js'

/** Names that collide if a store folds case, truncates, normalizes or pattern-matches keys (B137, B159, B184). */
// biome-ignore format: a list
const NAMES = [
  'a', 'A', 'a ', ' a', 'ab', 'a/', 'a/b', '/a', 'a//b', 'a/./b', 'a:b', 'a:', 'a.b', 'a_b', 'a%', 'a*', 'a?',
  'a%2Fb', '%61', 'a\u0000', 'a\u0000b', '\u00e1', 'a\u0301', 'ａ', '1', '01', '1.0', '-1', 'null', '{a}', '{a}b',
  '"a"', "'a'", '\\a', 'x'.repeat(300), `${'x'.repeat(300)}y`,
]

export const isolationChecks: readonly Check[] = [
  {
    name: 'isolation: different keys are different leases, whatever their names have in common',
    async run(context) {
      const store = await context.open()
      const { namespace } = context.key()
      const names = NAMES.map((name) => ({ namespace, name }))
      const startedAt = context.environment.clock.now()
      const holds = []
      for (const key of [...names, ...namespaces(namespace)]) holds.push(await grant(context, store, key))
      const [first, ...rest] = holds as [Hold, ...Hold[]]
      await context.release(store, first)
      for (const hold of rest) {
        const message = `${JSON.stringify(hold.key)} was lost when another key was released`
        await context.before(startedAt + hold.grantedTtlMs, async () =>
          assert.equal((await context.renew(store, hold)).kind, 'renewed', message),
        )
      }
    },
  },
  {
    name: 'isolation: the leases of one client share no fate',
    async run(context) {
      const store = await context.open()
      const holds = []
      // The first lease is released and the second expires.
      for (const ttlMs of [context.ttlMs, context.ttlMs, context.longTtlMs, context.longTtlMs])
        holds.push(await context.hold(store, context.key(), { ttlMs }))
      const [first, second, ...rest] = holds as [Hold, Hold, ...Hold[]]
      await context.release(store, first)
      await context.wait(second.grantedTtlMs / 2)
      for (const hold of rest) await context.assertRenewed(store, hold)
      await context.wait(second.grantedTtlMs / 2 + context.slackMs)
      for (const hold of rest) await context.assertTaken(hold.key, 'after other leases of its client ended')
    },
  },
]

/** Returns pairs of keys that collide if the namespace and the name are joined without escaping. */
function namespaces(namespace: string): Key[] {
  return ['', ':', '/', '.', '-', '\u0000', '|', '"'].flatMap((separator) => [
    { namespace, name: `n${separator}name${separator.length}` },
    { namespace: `${namespace}${separator}n`, name: `name${separator.length}` },
  ])
}

async function grant(context: CheckContext, store: Parameters<CheckContext['hold']>[0], key: Key): Promise<Hold> {
  const claim = context.claim(key, { ttlMs: context.longTtlMs })
  const outcome = await store.acquire(claim, context.call)
  assert.equal(outcome.kind, 'granted', `${JSON.stringify(key)} collides with another key`)
  return context.held(claim, outcome)
}
