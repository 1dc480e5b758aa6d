import { CEILING } from '../fenced.js'
import type { Guarded, Migration } from './migration.js'
import { STALE } from './stale.js'
import { quoted } from './statement.js'

const COMMENT = 'the fence of the last write, kept by holdfast'
/** The server says that there is no such procedure: nothing else that can be prepared fails with words of ours. */
const REFUSE = 'CALL `holdfast: only for tables with transactions, such as InnoDB`()'
const NOT_INSTALLED = 'CALL `holdfast: triggers are missing or belong to a renamed table`()'
/** MySQL before 8.0.29 lacks the clause. There, a second run fails with "Trigger already exists", which is harmless. */
const CREATE_TRIGGER = 'CREATE TRIGGER /*!80029 IF NOT EXISTS */ /*M! IF NOT EXISTS */'

/**
 * MySQL cannot roll back DDL, and a user who may drop a trigger is not always allowed to create one. So `up` never drops
 * a trigger that protects the table. A release that changes a trigger's body must give it a new name.
 */
export function mysql({ table, schema, column, trigger }: Guarded): Migration {
  const name = (identifier: string) => quoted('mysql', identifier)
  const inSchema = (identifier: string) =>
    schema === undefined ? name(identifier) : `${name(schema)}.${name(identifier)}`
  const [whole, mark] = [inSchema(table), name(column)]
  const triggers = (['INSERT', 'UPDATE'] as const).map((event) => ({
    event,
    trigger: inSchema(`${trigger}_${event.toLowerCase()}`),
  }))
  const drops = triggers.map(({ trigger }) => `DROP TRIGGER IF EXISTS ${trigger}`)
  const database = schema === undefined ? 'DATABASE()' : literal(schema)
  const of = `table_schema = ${database} AND table_name = ${literal(table)}`
  const prepared = (condition: string, yes: string, no: string, minRows = 1) => [
    `SET @holdfast = (SELECT IF(COUNT(*) >= ${minRows}, ${literal(yes)}, ${literal(no)}) FROM ${condition})`,
    'PREPARE holdfast FROM @holdfast',
    'EXECUTE holdfast',
    'DEALLOCATE PREPARE holdfast',
  ]
  // A stale statement could not be taken back there: the rows before the one that refuses it would stay written.
  const refuseOthers = prepared(
    `information_schema.tables JOIN information_schema.engines USING (engine)\n  WHERE ${of} AND transactions <> 'YES'`,
    REFUSE,
    'DO 0',
  )
  // MySQL has no ADD COLUMN IF NOT EXISTS. Ours, by its comment: one that was there before is neither taken over nor dropped.
  const ifOurs = (isOurs: string, isNot: string) =>
    prepared(
      `information_schema.columns
  WHERE ${of} AND column_name = ${literal(column)} AND column_comment = ${literal(COMMENT)}`,
      isOurs,
      isNot,
    )
  // Fail before adding the column: with the column but no triggers, stale writes would succeed unnoticed.
  const probe = inSchema(`${trigger}_probe`)
  const checkTriggerPrivilege = [
    `${CREATE_TRIGGER} ${probe} AFTER DELETE ON ${whole} FOR EACH ROW DO 0`,
    `DROP TRIGGER IF EXISTS ${probe}`,
  ]
  const checkAlterPrivilege = ifOurs(`ALTER TABLE ${whole} ALTER COLUMN ${mark} SET DEFAULT 0`, 'DO 0')
  // In MariaDB, a trigger of the same name on another table also satisfies IF NOT EXISTS.
  const checkInstalled = prepared(
    `information_schema.triggers
  WHERE event_object_schema = ${database} AND event_object_table = ${literal(table)}
  AND trigger_name IN ('${trigger}_insert', '${trigger}_update')`,
    'DO 0',
    NOT_INSTALLED,
    triggers.length,
  )
  return {
    up: [
      ...refuseOthers,
      ...checkTriggerPrivilege,
      ...ifOurs('DO 0', `ALTER TABLE ${whole} ADD COLUMN ${mark} BIGINT NOT NULL DEFAULT 0 COMMENT '${COMMENT}'`),
      ...triggers.map(
        ({ event, trigger }) => `${CREATE_TRIGGER} ${trigger} BEFORE ${event} ON ${whole} FOR EACH ROW
BEGIN
  DECLARE said VARCHAR(128);
  IF NEW.${mark} IS NULL OR NEW.${mark} < 0 THEN
    SET said = ${message(`holdfast: a write needs a fence of 0 or more in ${column}`)};
  ELSEIF NEW.${mark} > ${CEILING} THEN
    SET said = CONCAT('holdfast: absurd fence: ', NEW.${mark});${
      event === 'INSERT'
        ? ''
        : `
  ELSEIF NEW.${mark} < OLD.${mark} THEN
    SET said = CONCAT('${STALE}: ', NEW.${mark}, ', and ', OLD.${mark}, ' came after; nothing was written');`
    }
  END IF;
  IF said IS NOT NULL THEN
    SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = said;
  END IF;
END`,
      ),
      ...checkInstalled,
    ],
    down: [...checkAlterPrivilege, ...drops, ...ifOurs(`ALTER TABLE ${whole} DROP COLUMN ${mark}`, 'DO 0')],
  }
}

/** The server takes no more than 128 characters. */
const message = (text: string): string => literal(text.slice(0, 128))

/** Whether a backslash means something in a text is a setting of the server: where there is one, the text goes as its bytes. */
const literal = (text: string): string =>
  text.includes('\\')
    ? `CONVERT(0x${Buffer.from(text).toString('hex')} USING utf8mb4)`
    : `'${text.replaceAll("'", "''")}'`
