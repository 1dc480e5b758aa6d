import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import Knex from 'knex'
import { finishResult } from '../../../src/fencing/sql/returned.js'
import { LibraryPromise } from '../../support/core/library-promise.js'

test("a guard waits for a library's promises in an array, and refuses a query builder there", async () => {
  const ended = []
  const items = [1, 2].map((item) => LibraryPromise.resolve(setImmediate().then(() => ended.push(item))))
  assert.equal(await finishResult(items), items)
  assert.deepEqual(ended, [1, 2])
  await assert.rejects(finishResult([LibraryPromise.resolve(Promise.reject(new Error('not sent')))]), /not sent/)
  await assert.rejects(finishResult([Knex({ client: 'pg' })('payments')]), /query builders in an array/)
})

test('a row is no promise, although its class has the functions of one', async () => {
  const Ticket = Object.assign(class {}, { resolve: assert.fail, all: assert.fail })
  const rows = [new Ticket(), Object.create(null), null]
  assert.equal(await finishResult(rows), rows)
})
