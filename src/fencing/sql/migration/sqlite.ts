import { CEILING } from '../../fenced.js'
import { STALE_PREFIX } from '../stale.js'
import { quoteName } from '../statement.js'
import { type Migration, type MigrationTarget, TRIGGER_PREFIX } from './common.js'

export function sqlite({ table, column, trigger }: MigrationTarget): Migration {
  const name = (identifier: string) => quoteName('sqlite', identifier)
  const [target, fence] = [name(table), name(column)]
  const refuse = (suffix: string, event: string, when: string, text: string) => ({
    name: name(`${trigger}_${suffix}`),
    sql: `BEFORE ${event} ON ${target} WHEN ${when}
BEGIN
  SELECT RAISE(ABORT, ${literal(text)});
END`,
  })
  const isInvalid = `typeof(NEW.${fence}) <> 'integer' OR NEW.${fence} < 0 OR NEW.${fence} > ${CEILING}`
  const invalidMessage = `holdfast: a write to ${table} needs a fence in ${column}, and this is none`
  const triggers = [
    refuse('insert', 'INSERT', isInvalid, invalidMessage),
    refuse('update', 'UPDATE', isInvalid, invalidMessage),
    refuse(
      'stale',
      `UPDATE OF ${fence}`,
      `NEW.${fence} < OLD.${fence}`,
      `${STALE_PREFIX} for ${table}: a later one came after; nothing was written`,
    ),
  ]
  // IF EXISTS is left out on purpose. If the triggers are missing, the column belongs to the application, and `down`
  // must fail before it drops that column.
  const drops = triggers.map((each) => `DROP TRIGGER ${each.name}`)
  // If the table was renamed, its triggers have names that `down` does not expect, so fail with a message that lists
  // them. SQLite allows RAISE only in a trigger, so the message is passed as an invalid JSON path, which the error
  // quotes.
  const renamedMessage =
    `${literal(`holdfast: ${table} was renamed, so nothing was changed. Drop the triggers `)} || ` +
    `group_concat(name, ', ') || ${literal(`, and then the column ${column}`)}`
  const checkNotRenamed = `SELECT json_extract('{}', ${renamedMessage})
  FROM sqlite_master WHERE type = 'trigger' AND tbl_name = ${literal(table)} COLLATE NOCASE
  AND name GLOB '${TRIGGER_PREFIX}*' AND instr(sql, ${literal(`NEW.${fence} <`)})
  GROUP BY type HAVING max(name NOT GLOB '${trigger}_*')`
  return {
    // SQLite has no ADD COLUMN IF NOT EXISTS, so a second run fails here without changing anything.
    up: [
      `ALTER TABLE ${target} ADD COLUMN ${fence} INTEGER NOT NULL DEFAULT 0`,
      ...triggers.map((each) => `CREATE TRIGGER ${each.name} ${each.sql}`),
    ],
    down: [checkNotRenamed, ...drops, `ALTER TABLE ${target} DROP COLUMN ${fence}`],
  }
}

const literal = (text: string): string => `'${text.replaceAll("'", "''")}'`
