import { adapterFor } from '../../connect/store-url.js'
import { asUsage, EXIT, usageError } from '../exit.js'
import { print, printVerbatim } from '../output/output.js'
import { has, type Parsed } from '../parser/args.js'
import { resolveTarget } from '../stores/target.js'

/** `holdfast schema`. The SQL has no `BEGIN`, because migration tools open their own transaction. */
export async function schema(parsed: Parsed): Promise<number> {
  const { members, location } = resolveTarget(parsed)
  const [store] = members
  if (members.length > 1) throw usageError('schema takes one store; run it once for each SQL member of the quorum')
  const migration = store && (await adapterFor(store).migration?.(store))
  if (!migration) throw usageError(`only SQL servers need a schema, but the store is ${location}; pass --store URL`)
  const statements = asUsage(() => migration.statements(readRoles(parsed, migration.role)))
  if (has(parsed, 'json')) await print(`${JSON.stringify(statements, null, 2)}\n`)
  else await printVerbatim(statements.map((each) => `${each};\n`).join(''))
  return EXIT.ok
}

function readRoles(parsed: Parsed, fromUrl: string | undefined): readonly string[] {
  const given = parsed.options.get('grant-to') ?? []
  if (has(parsed, 'no-grants')) {
    if (given.length > 0) throw usageError('--grant-to and --no-grants cannot be combined')
    return []
  }
  const roles = given.length === 0 && fromUrl ? [fromUrl] : given
  if (roles.length === 0) throw usageError('the store URL names no user; pass --grant-to ROLE, or --no-grants')
  // In MySQL, an empty user is the anonymous account.
  if (roles.some((role) => /^(?:$|[@'"`])|@$|\p{Cc}/u.test(role)))
    throw usageError('--grant-to needs a name without SQL quotes or control characters, such as app or app@10.%')
  return roles
}
