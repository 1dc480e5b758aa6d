/** A deferred trigger runs during COMMIT. If it fails, nothing has committed, whatever SQLSTATE it has chosen. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { inspect } from 'node:util'
import { postgresGuard } from '../../../src/fencing/index.js'
import { postgresWithAccounts } from '../../support/orms/databases.js'
import { CLIENTS, clientsOf, plainTransaction } from '../../support/orms/guarded.js'

const { url, sql } = await postgresWithAccounts('PostgreSQL')
await sql(`CREATE TABLE orders (state text);
  CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    IF NEW.state = '22012' THEN PERFORM 1 / (length(NEW.state) - 5); END IF;
    RAISE 'the order is refused' USING ERRCODE = NEW.state;
  END $$;
  CREATE CONSTRAINT TRIGGER refuse AFTER INSERT ON orders INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION refuse()`)

/** A failed statement, RAISE's default, standard states, and the application's own. P1234 resembles Prisma's. */
const STATES = ['22012', 'P0001', '42501', '55000', '40001', 'U0001', 'MYERR', 'P1234']
/** The server also reports its own failures with these, so the SQLSTATE alone does not show a refusal. */
const AMBIGUOUS = ['XX000', '08006', '57P01']

for (const name of clientsOf('postgres'))
  test(`${name}: a commit that a deferred trigger refuses is a definite failure`, async (t) => {
    t.mock.method(console, 'warn', () => {})
    const client = await CLIENTS[name](url)
    t.after(() => client.close())
    const lease = { key: name, fence: 1n }
    const guard = postgresGuard(client.source)
    const calls = [(work) => guard.write(lease, work), (work) => guard.once(lease, 'order', work)]
    if (!/the driver|postgres\.js/.test(name)) {
      const openWith = (work) => plainTransaction(name, client, work)
      calls.push((work) => postgresGuard(client.source, { openWith }).write(lease, work))
    }
    const unknown = new Set<string>()
    for (const state of [...STATES, ...AMBIGUOUS])
      for (const call of calls) {
        const error = await call((tx) => client.raw(tx, `INSERT INTO orders VALUES ('${state}')`)).then(
          () => assert.fail('the call has resolved'),
          (reason) => reason,
        )
        if (error.effect === 'unknown') unknown.add(state)
        else assert.match(inspect(error, { depth: 6 }), /the order is refused|division by zero|write conflict/)
      }
    assert.deepEqual([...unknown], [])
    assert.deepEqual(await sql('SELECT count(*) FROM orders'), ['0'])
    assert.equal((await guard.once(lease, 'order', (_) => {})).ran, true)
  })
