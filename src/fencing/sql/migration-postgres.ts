import { CEILING } from '../fenced.js'
import type { Guarded, Migration } from './migration.js'
import { STALE } from './stale.js'
import { quoted } from './statement.js'

const COMMENT = 'the fence of the last write, kept by holdfast'

export function postgres({ table, schema, column, trigger }: Guarded): Migration {
  const name = (identifier: string) => quoted('postgres', identifier)
  const inSchema = (identifier: string) =>
    schema === undefined ? name(identifier) : `${name(schema)}.${name(identifier)}`
  const [whole, mark, routine] = [inSchema(table), name(column), inSchema(trigger)]
  // Ours, by its comment: a column that was there before is neither taken over nor dropped.
  const ours = `SELECT FROM pg_attribute WHERE attrelid = ${literal(whole)}::regclass AND attname = ${literal(column)} AND col_description(attrelid, attnum) = ${literal(COMMENT)}`
  return {
    up: atomically([
      // Triggers of rows belong to the table in which the row is.
      `IF EXISTS (SELECT FROM pg_inherits JOIN pg_class ON oid = inhparent WHERE inhparent = ${literal(whole)}::regclass AND relkind = 'r') THEN
    RAISE EXCEPTION USING MESSAGE = ${literal(`holdfast: other tables inherit from ${table}, and their rows would not be protected; nothing was changed`)};
  END IF`,
      `IF NOT EXISTS (${ours}) THEN
    ALTER TABLE ${whole} ADD COLUMN ${mark} BIGINT NOT NULL DEFAULT 0;
    COMMENT ON COLUMN ${whole}.${mark} IS ${literal(COMMENT)};
  END IF`,
      `CREATE OR REPLACE FUNCTION ${routine}() RETURNS trigger LANGUAGE plpgsql AS ${dollars(`
BEGIN
  IF NEW.${mark} IS NULL OR NEW.${mark} < 0 THEN
    RAISE EXCEPTION USING MESSAGE = ${literal(`holdfast: a write to ${table} needs a fence of 0 or more in ${column}`)};
  ELSIF NEW.${mark} > ${CEILING} THEN
    RAISE EXCEPTION USING MESSAGE = ${literal(`holdfast: absurd fence for ${table}: `)} || NEW.${mark};
  ELSIF TG_OP = 'UPDATE' THEN
    IF NEW.${mark} < OLD.${mark} THEN
      RAISE EXCEPTION USING MESSAGE = ${literal(`${STALE} for ${table}: `)} || NEW.${mark} || ', and ' || OLD.${mark} || ' came after; nothing was written';
    END IF;
  END IF;
  RETURN NEW;
END
`)}`,
      `DROP TRIGGER IF EXISTS ${name(trigger)} ON ${whole}`,
      `CREATE TRIGGER ${name(trigger)} BEFORE INSERT OR UPDATE ON ${whole} FOR EACH ROW EXECUTE FUNCTION ${routine}()`,
    ]),
    down: atomically([
      `DROP TRIGGER IF EXISTS ${name(trigger)} ON ${whole}`,
      `DROP FUNCTION IF EXISTS ${routine}()`,
      `IF EXISTS (${ours}) THEN
    ALTER TABLE ${whole} DROP COLUMN ${mark};
  END IF`,
    ]),
  }
}

const literal = (text: string): string => {
  const escaped = text.replaceAll("'", "''")
  return text.includes('\\') ? `E'${escaped.replaceAll('\\', '\\\\')}'` : `'${escaped}'`
}

/** Joins the steps into one statement, so that they fail together even without a transaction around them. */
const atomically = (steps: readonly string[]): string[] => [
  `DO ${dollars(`\nBEGIN\n  ${steps.join(';\n\n  ')};\nEND\n`)}`,
]

/** Between two marks that the text does not contain. */
function dollars(text: string): string {
  let mark = '$holdfast$'
  while (text.includes(mark)) mark = `${mark.slice(0, -1)}_$`
  return `${mark}${text}${mark}`
}
