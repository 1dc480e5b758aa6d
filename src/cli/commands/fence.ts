import { shellWord } from '../../display/shell.js'
import { fenceMigration, type SqlDialect } from '../../fencing/index.js'
import { privilegesComment } from '../../fencing/sql/privileges.js'
import { asUsage, EXIT, usageError } from '../exit.js'
import { print, printVerbatim } from '../output/output.js'
import { getOption, has, type Parsed } from '../parser/args.js'
import { DIALECTS } from '../specs/fence.js'

/** `holdfast fence sql` */
export async function fence(parsed: Parsed): Promise<number> {
  const [subcommand = ''] = parsed.positionals
  if (subcommand !== 'sql')
    throw usageError(`unknown fence subcommand ${JSON.stringify(subcommand)}; usage: holdfast fence sql --dialect NAME`)
  const given = getOption(parsed, 'dialect')
  const dialect = DIALECTS.find((each) => each === given)
  if (!dialect) {
    const got = given === undefined ? '' : `, but got ${shellWord(given)}`
    throw usageError(`fence sql needs --dialect, one of ${DIALECTS.join(', ')}${got}`)
  }
  const names = Object.fromEntries(
    ['table', 'schema', 'column'].flatMap((name) => {
      const value = getOption(parsed, name)
      return value === undefined ? [] : [[name, value]]
    }),
  )
  const { up, down } = asUsage(() => fenceMigration({ dialect, ...names }))
  const statements = has(parsed, 'undo') ? down : up
  const header = has(parsed, 'undo') ? '' : privilegesComment({ dialect, ...names })
  if (has(parsed, 'json')) await print(`${JSON.stringify(statements, null, 2)}\n`)
  else await printVerbatim(header + formatScript(dialect, statements))
  return EXIT.ok
}

/** Formats statements for the database's command-line client. MySQL cannot roll back DDL, so it gets no transaction. */
function formatScript(dialect: SqlDialect, statements: readonly string[]): string {
  const transaction = `${['BEGIN', ...statements, 'COMMIT'].join(';\n\n')};\n`
  // By default, the sqlite3 shell continues after an error.
  if (dialect === 'sqlite') return `.bail on\n${transaction}`
  // In an ORM's migration, COMMIT would end the tool's own transaction, and a single statement does not need it.
  if (dialect === 'postgres') return statements.length === 1 ? `${statements[0]};\n` : transaction
  // The mysql client ends a statement at the first semicolon, even inside a trigger, unless the delimiter is changed.
  const terminate = (each: string) => (each.includes(';') ? `DELIMITER //\n${each} //\nDELIMITER ;\n` : `${each};\n`)
  return statements.map(terminate).join('\n')
}
