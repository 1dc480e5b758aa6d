import assert from 'node:assert/strict'
import { test } from 'node:test'
import { TableWatch } from '../../../src/util/table-watch.js'

function setUp() {
  const tables = ['leases', 'records'].map((name) => ({ sql: `s.${name}`, name, contents: name }))
  const watch = new TableWatch(tables, (error) => error.message.startsWith('missing'))
  const dropped = []
  watch.warnings.subscribe(({ message }) => dropped.push(/table (\S+)/.exec(message)[1]))
  const send = (text, reply = Promise.resolve()) => watch.observe('db', text, reply).catch(() => {})
  return { dropped, send, fail: (text, message) => send(text, Promise.reject(new Error(message))) }
}

test('a late error from before the creation of a table is no drop', async () => {
  const { dropped, send, fail } = setUp()
  let reject: (error: Error) => void
  const early = send(
    'from s.leases',
    new Promise((_, each) => {
      reject = each
    }),
  )
  await send('create table s.leases')
  reject(new Error('missing leases'))
  await early
  await fail('from s.leases', 'permission denied for leases')
  assert.deepEqual(dropped, [])
  await fail('from s.leases', 'missing')
  assert.deepEqual(dropped, ['s.leases'])
})

test('a statement that also needs a new table warns only if the error names the used one alone', async () => {
  const { dropped, send, fail } = setUp()
  const join = 'from s.leases join s.records'
  await send('from s.leases')
  for (const message of ['missing records', 'missing', `missing in the query ${join}`]) await fail(join, message)
  assert.deepEqual(dropped, [])
  await fail(join, 'missing leases')
  assert.deepEqual(dropped, ['s.leases'])
})

test('a name in a string is no use of the table', async () => {
  const { dropped, send, fail } = setUp()
  await send(`select "it's" from processes where info like 'update s.leases%'`)
  await fail('from s.leases', 'missing leases')
  assert.deepEqual(dropped, [])
})
