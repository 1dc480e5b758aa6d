/** Which SQL makes a failed write close its connection. `integration/fencing/client-view` uses real servers. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { mayChangeMysqlSession, mayChangePostgresSession } from '../../../src/fencing/sql/session-changes.js'

const LONG = `'${'x'.repeat(10_000_000)}'`

const DIALECTS = {
  MySQL: {
    mayChange: (sql) => mayChangeMysqlSession(sql, true),
    comments: ['/* a */', '/**/', '/*/ * */', '/* /* */', '-- a\n', '#a\rSET\n', '/*+ a */'],
    harmless: [
      'select 1',
      '(SELECT 1) UNION (SELECT 2)',
      "INSERT INTO t SET mail = 'a@example.com' ON DUPLICATE KEY UPDATE n = @n",
      'UPDATE t SET budget_locked = 1',
      'WITH a AS (SELECT 1) DELETE FROM t',
      'SAVEPOINT a',
      'ROLLBACK TO a',
      'SHOW WARNINGS',
    ],
    changing: [
      'SET foreign_key_checks = 0',
      'use other',
      'LOCK TABLES t WRITE',
      'CALL p()',
      'EXECUTE s',
      'CREATE TEMPORARY TABLE t (id INT)',
      'HANDLER t OPEN',
      'selection: BEGIN NOT ATOMIC END',
      "DO get_lock ('a', 0)",
      "SELECT /*!50000GET_LOCK('a', 0)*/",
      'SELECT @a := 1',
      'SELECT 1 INTO@a',
      'SELECT 1 INTO /* a */ @a',
      'SELECT 1 /*!INTO*/ @a',
      '/*!40014 SET @a = */ (SELECT 1)',
      '/*M! SET @a = */ (SELECT 1)',
    ],
  },
  PostgreSQL: {
    mayChange: mayChangePostgresSession,
    comments: ['/* a */', '/**/', '/*/ * */', '/*! a */', '-- a\n', '--a\r'],
    harmless: [
      "SET LOCAL search_path = 'a'",
      'SET ROLE a',
      'SELECT pg_advisory_xact_lock(1), pg_try_advisory_xact_lock_shared(2) FROM advisory_locks',
      "INSERT INTO t VALUES ('prepare', 'a; b') ON CONFLICT DO NOTHING",
      'SELECT CASE WHEN a THEN 1 END',
      'CREATE TEMPORARY TABLE t (id INT) ON COMMIT DROP',
      'ROLLBACK TO SAVEPOINT a',
      'LISTEN a',
    ],
    changing: [
      'SELECT pg_advisory_lock(1)',
      'SELECT pg_catalog."pg_try_advisory_lock_shared"(1)',
      "SELECT dblink_connect('a')",
      'prepare a AS SELECT 1',
      'DEALLOCATE a',
      'EXECUTE a',
      'CALL p()',
      'DO $$ BEGIN PREPARE a AS SELECT 1; END $$',
      "LOAD 'auto_explain'",
      'COMMIT',
      'ROLLBACK',
      '/* /* */ SELECT */ PREPARE a AS SELECT 1',
    ],
  },
}

for (const [dialect, { mayChange, comments, harmless, changing }] of Object.entries(DIALECTS)) {
  const placements = (sql: string) => [
    sql,
    `\n\t${sql}; `,
    `${sql}; SELECT 1`,
    `/* a; b */ ${sql}`,
    ...comments.flatMap((comment) => [`${comment}${comment} ${sql}`, `SELECT 1;${comment}${sql};${comment}`]),
  ]

  test(`${dialect}: a harmless statement is harmless in any place`, () => {
    assert.deepEqual(harmless.flatMap(placements).filter(mayChange), [])
    assert.equal(mayChange(`SELECT ${LONG}; SELECT 1`), false)
    assert.equal(mayChange(`/* ${LONG} */ SELECT 1`), false)
  })

  test(`${dialect}: a change is found in any place`, () => {
    const hidden = (sql: string) => [`SELECT ';/*'; ${sql}; /* */ SELECT 1`, `SELECT ';-- '; ${sql}\nSELECT 1`]
    const missed = changing.flatMap((sql) => [...placements(sql), ...hidden(sql)]).filter((sql) => !mayChange(sql))
    assert.deepEqual(missed, [])
    for (const sql of changing) assert.ok(mayChange(`SELECT ${LONG}; ${sql}`), sql)
  })

  test(`${dialect}: what cannot be examined counts as a change`, () => {
    const repeated = ['/**/', '/*', ';', ';/*', '--\n'].map((text) => text.repeat(2_000_000))
    for (const sql of [undefined, Buffer.from('SELECT 1'), '/* SELECT 1', ...repeated]) assert.ok(mayChange(sql))
  })
}

test('MySQL: a semicolon means nothing on a connection that accepts only single statements', () => {
  assert.equal(mayChangeMysqlSession("INSERT INTO t VALUES ('ready; set; go')", false), false)
  assert.equal(mayChangeMysqlSession(`SELECT ${LONG}, GET_LOCK('a', 0)`, false), true)
})
