import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isRefusedCommit } from '../../../src/fencing/sql/classify.js'

const forms = (fields: object) => [fields, new Error('wrapped', { cause: fields }), { driverError: fields }]

function check(dialect, expected: boolean, errors: object[]): void {
  for (const error of errors.flatMap(forms))
    assert.equal(isRefusedCommit(dialect, error), expected, JSON.stringify(error.cause ?? error))
}

test('an error that can follow a successful commit is never a refusal', () => {
  check('postgres', false, [
    ...['08006', '08P01', '57P01', '58030', 'XX000', '40003'].map((code) => ({ code, severity: 'FATAL' })),
    { code: 'EPIPE', errno: -32 },
    { code: 'P1017' },
    { code: 'P2010', meta: { driverAdapterError: { cause: { originalCode: '57P01' } } } },
    new Error('Query read timeout'),
  ])
  check('mysql', false, [
    ...[1053, 1105, 1180, 1317, 1927, 2013, 3100].map((errno) => ({ errno, sqlState: 'HY000' })),
    { code: 'ECONNRESET', errno: -104 },
    { originalCode: '45009' },
  ])
})

test("the server's refusals are recognised with and without an ORM's wrapper", () => {
  check('postgres', true, [{ code: '23505' }, { code: 'MYERR', severity: 'ERROR' }, { originalCode: '42501' }])
  check('mysql', true, [{ errno: 1213 }, { errno: 1290 }, { errno: 3101 }, { originalCode: '1213' }])
})
