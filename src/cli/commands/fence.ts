import { fenceMigration, type SqlDialect } from '../../fencing/index.js'
import { privilegesComment } from '../../fencing/sql/privileges.js'
import { has, optionOf, type Parsed } from '../parser/args.js'
import { asUsage } from '../exit.js'
import { EXIT, usageError } from '../exit.js'
import { print } from '../output/output.js'
import { shellWord } from '../output/shell.js'
import { DIALECTS } from '../specs/fence.js'

/** `holdfast fence sql` */
export async function fence(parsed: Parsed): Promise<number> {
  const [what = ''] = parsed.positionals
  if (what !== 'sql')
    throw usageError(`fence prints sql, not ${shellWord(what)}: holdfast fence sql --dialect postgres`)
  const given = optionOf(parsed, 'dialect')
  const dialect = DIALECTS.find((each) => each === given)
  if (!dialect) {
    const got = given === undefined ? '' : `, not ${shellWord(given)}`
    throw usageError(`fence sql needs --dialect, one of ${DIALECTS.join(', ')}${got}`)
  }
  const names = Object.fromEntries(
    ['table', 'schema', 'column'].flatMap((name) => {
      const value = optionOf(parsed, name)
      return value === undefined ? [] : [[name, value]]
    }),
  )
  const { up, down } = asUsage(() => fenceMigration({ dialect, ...names }))
  const statements = has(parsed, 'undo') ? down : up
  const header = has(parsed, 'undo') ? '' : privilegesComment({ dialect, ...names })
  await print(has(parsed, 'json') ? `${JSON.stringify(statements, null, 2)}\n` : header + script(dialect, statements))
  return EXIT.ok
}

/** For the database's own command line. What MySQL does to a schema it does not take back, so it gets no transaction. */
function script(dialect: SqlDialect, statements: readonly string[]): string {
  const whole = `${['BEGIN', ...statements, 'COMMIT'].join(';\n\n')};\n`
  // Its command line would go on after an error.
  if (dialect === 'sqlite') return `.bail on\n${whole}`
  if (dialect === 'postgres') return whole
  // Its client ends a statement at the first semicolon, even within a trigger, unless it is told another end.
  const ended = (each: string) => (each.includes(';') ? `DELIMITER //\n${each} //\nDELIMITER ;\n` : `${each};\n`)
  return statements.map(ended).join('\n')
}
