import { CEILING } from '../../fenced.js'
import { STALE_PREFIX } from '../stale.js'
import { quoteName } from '../statement.js'
import { COLUMN_COMMENT, type Migration, type MigrationTarget, TRIGGER_PREFIX } from './common.js'

/** SIGNAL cannot be prepared, so these raise an error by calling a missing procedure whose name is the message. */
const NOT_TRANSACTIONAL = 'CALL `holdfast: only for tables with transactions, such as InnoDB`()'
const NOT_INSTALLED = 'CALL `holdfast: triggers are missing or belong to a renamed table`()'
const NOT_CURRENT = 'CALL `holdfast: schema is not the current database; select it first`()'
/** With the start of the triggers' names, this message fills the 64 characters that a procedure's name may have. */
const renamed = (stem: string): string => `CONCAT('CALL \`renamed table: first drop triggers ', ${stem}, '_*\`()')`
/** MySQL before 8.0.29 lacks the clause. There, a second run fails harmlessly with "Trigger already exists". */
const CREATE_TRIGGER = 'CREATE TRIGGER /*!80029 IF NOT EXISTS */ /*M! IF NOT EXISTS */'

/**
 * MySQL cannot roll back DDL, and a user who may drop a trigger is not always allowed to create one. So `up` never
 * drops a trigger that protects the table, and leaves an installed one as it is. The triggers' names must not change,
 * so that `down` finds those that any release has installed.
 */
export function mysql({ table, schema, column, trigger }: MigrationTarget): Migration {
  const name = (identifier: string) => quoteName('mysql', identifier)
  const inSchema = (identifier: string) =>
    schema === undefined ? name(identifier) : `${name(schema)}.${name(identifier)}`
  const [target, fence] = [inSchema(table), name(column)]
  const triggers = (['INSERT', 'UPDATE'] as const).map((event) => ({
    event,
    // With a BEFORE INSERT trigger, MySQL computes a default before it has the row's other values. An update must be
    // checked beforehand, because a stored function can catch the error of an AFTER trigger and keep the change.
    timing: event === 'INSERT' ? 'AFTER' : 'BEFORE',
    trigger: `${trigger}_${event.toLowerCase()}`,
  }))
  const drops = triggers.map(({ trigger }) => `DROP TRIGGER IF EXISTS ${inSchema(trigger)}`)
  const database = schema === undefined ? 'DATABASE()' : literal(schema)
  const of = `table_schema = ${database} AND table_name = ${literal(table)}`
  const prepared = (condition: string, yes: string, no: string, minRows = 1) =>
    executeResult(`SELECT IF(COUNT(*) >= ${minRows}, ${literal(yes)}, ${literal(no)}) FROM ${condition}`)
  // MariaDB dumps a trigger as it was written, so one that names its database is lost in a copy with another name.
  const isCurrent = `${comparable('DATABASE()')} = ${comparable(database)}`
  const checkCurrent = schema === undefined ? [] : executeResult(`SELECT IF(${isCurrent}, 'DO 0', '${NOT_CURRENT}')`)
  // Without transactions, a rejected statement would keep the rows it had already changed.
  const checkTransactional = prepared(
    `information_schema.tables JOIN information_schema.engines USING (engine)\n  WHERE ${of} AND transactions <> 'YES'`,
    NOT_TRANSACTIONAL,
    'DO 0',
  )
  // MySQL has no ADD COLUMN IF NOT EXISTS.
  const installedColumn = `information_schema.columns
  WHERE ${of} AND column_name = ${literal(column)} AND column_comment = ${literal(COLUMN_COMMENT)}`
  const ifColumnInstalled = (yes: string, no: string) => prepared(installedColumn, yes, no)
  // Fail before adding the column: with the column but no triggers, stale writes would succeed unnoticed.
  const probe = inSchema(`${trigger}_probe`)
  const checkTriggerPrivilege = [
    `${CREATE_TRIGGER} ${probe} AFTER DELETE ON ${target} FOR EACH ROW DO 0`,
    `DROP TRIGGER IF EXISTS ${probe}`,
  ]
  const checkAlterPrivilege = ifColumnInstalled(`ALTER TABLE ${target} ALTER COLUMN ${fence} SET DEFAULT 0`, 'DO 0')
  const tableTriggers = `information_schema.triggers
  WHERE event_object_schema = ${database} AND event_object_table = ${literal(table)}`
  // In MariaDB, a trigger of the same name on another table also satisfies IF NOT EXISTS.
  const checkInstalled = prepared(
    `${tableTriggers}
  AND trigger_name IN ('${trigger}_insert', '${trigger}_update')`,
    'DO 0',
    NOT_INSTALLED,
    triggers.length,
  )
  // Triggers that were made for the table's former name would fail every write once the column is gone.
  const stem = `LEFT(trigger_name, ${trigger.length})`
  const formerTriggers = `${tableTriggers}
  AND trigger_name LIKE '${TRIGGER_PREFIX}%' AND ${stem} <> '${trigger}'
  AND LOCATE(LOWER(${literal(`NEW.${fence} IS NULL`)}), LOWER(action_statement))`
  const checkNotRenamed = executeResult(`SELECT IFNULL(${renamed(`MIN(${stem})`)}, 'DO 0') FROM ${formerTriggers}`)
  // The condition is repeated for a client that continues after an error.
  const dropColumn = prepared(
    `${installedColumn}\n  AND NOT EXISTS (SELECT 1 FROM ${formerTriggers})`,
    `ALTER TABLE ${target} DROP COLUMN ${fence}`,
    'DO 0',
  )
  return {
    up: [
      ...checkCurrent,
      ...checkTransactional,
      ...checkTriggerPrivilege,
      ...ifColumnInstalled(
        'DO 0',
        `ALTER TABLE ${target} ADD COLUMN ${fence} BIGINT NOT NULL DEFAULT 0 COMMENT '${COLUMN_COMMENT}'`,
      ),
      ...triggers.map(
        ({
          event,
          timing,
          trigger,
        }) => `${CREATE_TRIGGER} ${name(trigger)} ${timing} ${event} ON ${name(table)} FOR EACH ROW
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
    down: [...checkNotRenamed, ...checkAlterPrivilege, ...drops, ...dropColumn],
  }
}

/** Runs the statement whose text the query returns. */
const executeResult = (query: string): string[] => [
  `SET @holdfast = (${query})`,
  'PREPARE holdfast FROM @holdfast',
  'EXECUTE holdfast',
  'DEALLOCATE PREPARE holdfast',
]

/** Makes the name of a database compare as the server compares it, whatever the connection's collation. */
function comparable(expression: string): string {
  const text = `CONVERT(${expression} USING utf8mb4)`
  return `CAST(IF(@@lower_case_table_names, LOWER(${text}), ${text}) AS BINARY)`
}

/** MESSAGE_TEXT is limited to 128 characters. */
const message = (text: string): string => literal(text.slice(0, 128))

/** Quotes a string. One with a backslash is sent as hex, because its meaning depends on NO_BACKSLASH_ESCAPES. */
const literal = (text: string): string =>
  text.includes('\\')
    ? `CONVERT(0x${Buffer.from(text).toString('hex')} USING utf8mb4)`
    : `'${text.replaceAll("'", "''")}'`
