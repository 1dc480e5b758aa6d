import { CEILING } from '../../fenced.js'
import { STALE_PREFIX } from '../stale.js'
import { quoteName } from '../statement.js'
import { COLUMN_COMMENT, type Migration, type MigrationTarget } from './common.js'

/** SIGNAL cannot be prepared, so these raise an error by calling a missing procedure whose name is the message. */
const NOT_TRANSACTIONAL = 'CALL `holdfast: only for tables with transactions, such as InnoDB`()'
const NOT_INSTALLED = 'CALL `holdfast: triggers are missing or belong to a renamed table`()'
/** MySQL before 8.0.29 lacks the clause. There, a second run fails harmlessly with "Trigger already exists". */
const CREATE_TRIGGER = 'CREATE TRIGGER /*!80029 IF NOT EXISTS */ /*M! IF NOT EXISTS */'

/**
 * MySQL cannot roll back DDL, and a user who may drop a trigger is not always allowed to create one. So `up` never
 * drops a trigger that protects the table. A release that changes a trigger's body must give it a new name.
 */
export function mysql({ table, schema, column, trigger }: MigrationTarget): Migration {
  const name = (identifier: string) => quoteName('mysql', identifier)
  const inSchema = (identifier: string) =>
    schema === undefined ? name(identifier) : `${name(schema)}.${name(identifier)}`
  const [target, fence] = [inSchema(table), name(column)]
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
  // Without transactions, a rejected statement would keep the rows it had already changed.
  const checkTransactional = prepared(
    `information_schema.tables JOIN information_schema.engines USING (engine)\n  WHERE ${of} AND transactions <> 'YES'`,
    NOT_TRANSACTIONAL,
    'DO 0',
  )
  // MySQL has no ADD COLUMN IF NOT EXISTS.
  const ifColumnInstalled = (yes: string, no: string) =>
    prepared(
      `information_schema.columns
  WHERE ${of} AND column_name = ${literal(column)} AND column_comment = ${literal(COLUMN_COMMENT)}`,
      yes,
      no,
    )
  // Fail before adding the column: with the column but no triggers, stale writes would succeed unnoticed.
  const probe = inSchema(`${trigger}_probe`)
  const checkTriggerPrivilege = [
    `${CREATE_TRIGGER} ${probe} AFTER DELETE ON ${target} FOR EACH ROW DO 0`,
    `DROP TRIGGER IF EXISTS ${probe}`,
  ]
  const checkAlterPrivilege = ifColumnInstalled(`ALTER TABLE ${target} ALTER COLUMN ${fence} SET DEFAULT 0`, 'DO 0')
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
      ...checkTransactional,
      ...checkTriggerPrivilege,
      ...ifColumnInstalled(
        'DO 0',
        `ALTER TABLE ${target} ADD COLUMN ${fence} BIGINT NOT NULL DEFAULT 0 COMMENT '${COLUMN_COMMENT}'`,
      ),
      ...triggers.map(
        ({ event, trigger }) => `${CREATE_TRIGGER} ${trigger} BEFORE ${event} ON ${target} FOR EACH ROW
BEGIN
  DECLARE said VARCHAR(128);
  IF NEW.${fence} IS NULL OR NEW.${fence} < 0 THEN
    SET said = ${message(`holdfast: a write needs a fence of 0 or more in ${column}`)};
  ELSEIF NEW.${fence} > ${CEILING} THEN
    SET said = CONCAT('holdfast: absurd fence: ', NEW.${fence});${
      event === 'INSERT'
        ? ''
        : `
  ELSEIF NEW.${fence} < OLD.${fence} THEN
    SET said = CONCAT('${STALE_PREFIX}: ', NEW.${fence}, ', and ', OLD.${fence}, ' came after; nothing was written');`
    }
  END IF;
  IF said IS NOT NULL THEN
    SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = said;
  END IF;
END`,
      ),
      ...checkInstalled,
    ],
    down: [
      ...checkAlterPrivilege,
      ...drops,
      ...ifColumnInstalled(`ALTER TABLE ${target} DROP COLUMN ${fence}`, 'DO 0'),
    ],
  }
}

/** MESSAGE_TEXT is limited to 128 characters. */
const message = (text: string): string => literal(text.slice(0, 128))

/** Quotes a string. One with a backslash is sent as hex, because its meaning depends on NO_BACKSLASH_ESCAPES. */
const literal = (text: string): string =>
  text.includes('\\')
    ? `CONVERT(0x${Buffer.from(text).toString('hex')} USING utf8mb4)`
    : `'${text.replaceAll("'", "''")}'`
