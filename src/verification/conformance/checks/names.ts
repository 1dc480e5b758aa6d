import assert from 'node:assert/strict'
import type { Check } from '../check.js'

/** Valid names with a special meaning in paths, patterns, queries, scripts or objects (B017, B136, B184). */
// biome-ignore format: a list
const HOSTILE = [
  '{}', '{a}{b}', ':', '::', '/', '//', '.', '..', '../..', ' ', '\t', 'two\nlines', '\u0000', '\u0099', '\u007f',
  '\ufeff', '\u202e', '🔒', '👩‍👩‍👧', 'naïve', '键', '%', '%s', '%00', '_', '*', '?', '[a-z]', '^a$', '\\', '\\x', '"',
  "'", "'; --", '`', '$1', '${a}', '#', '~', '-rf', '__proto__', 'constructor', 'toString', 'zookeeper', 'null',
  'undefined', '0', '-0', '1e3', 'x'.repeat(1024), '🔒'.repeat(256),
]

export const namesChecks: readonly Check[] = [
  {
    name: 'names: every well-formed name up to 1,024 bytes can be held, renewed, seen and released',
    async run(context) {
      const store = await context.open()
      for (const name of HOSTILE) {
        const shown = JSON.stringify(name.slice(0, 20))
        const hold = await context.hold(store, context.key(name))
        assert.equal((await context.renew(store, hold)).kind, 'renewed', `${shown} is not renewed`)
        const holding = await store.inspect(hold.key, context.call)
        assert.ok(holding, `inspect() does not find ${shown}`)
        if (context.traits.listsNames) assert.equal(holding.key, name)
        await context.assertTaken(hold.key, `when its name is ${shown}`)
        assert.equal((await context.release(store, hold)).kind, 'released', `${shown} is not released`)
      }
    },
  },
  {
    name: 'names: every well-formed namespace is as good as another',
    async run(context) {
      const store = await context.open()
      const { namespace } = context.key()
      for (const hostile of ['{}', '/../', ':', ' ', '\u0000', '🔒', '%', '*', "'", '\\']) {
        const key = { namespace: `${hostile}${namespace}${hostile}`, name: 'key' }
        const hold = await context.hold(store, key)
        assert.equal((await store.inspect(key, context.call))?.namespace, key.namespace)
        assert.equal((await context.renew(store, hold)).kind, 'renewed', `${JSON.stringify(hostile)} is not renewed`)
        assert.equal(
          (await context.release(store, hold)).kind,
          'released',
          `${JSON.stringify(hostile)} is not released`,
        )
      }
    },
  },
]
