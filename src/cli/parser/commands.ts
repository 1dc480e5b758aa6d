/** The table of commands, built from `specs/`. It drives the parser, the help, both references and completion. */

import { SIMULATE, TORTURE } from '../../../lab/cli/index.js'
import { shellWord } from '../../display/shell.js'
import { nearest } from '../../util/nearest.js'
import { quoteInput } from '../../util/redact.js'
import { usageError } from '../exit.js'
import { COMPLETION } from '../specs/completion.js'
import { DASHBOARD } from '../specs/dashboard.js'
import { ACQUIRE, RELEASE, RENEW } from '../specs/detached.js'
import { DOCTOR } from '../specs/doctor.js'
import { ELECT, LEADER } from '../specs/election.js'
import { FENCE } from '../specs/fence.js'
import { helpSpec } from '../specs/help.js'
import { PAUSE, RESUME, STOP, TRIGGER } from '../specs/job-control.js'
import { CRON, HISTORY, JOBS } from '../specs/jobs.js'
import { LS } from '../specs/ls.js'
import { REVOKE } from '../specs/revoke.js'
import { RUN } from '../specs/run.js'
import { SCHEMA } from '../specs/schema.js'
import { SHOW } from '../specs/show.js'
import type { CommandSpec } from '../specs/spec.js'
import { TUNE } from '../specs/tune.js'

export type { CommandSpec, OptionSpec } from '../specs/spec.js'

/** The groups of `holdfast --help`. A test compares them with the table in docs/reference/cli.md. */
export const COMMAND_GROUPS: Readonly<Record<string, readonly CommandSpec[]>> = {
  'Hold a lease': [RUN, ACQUIRE, RENEW, RELEASE],
  'Schedule and control jobs': [CRON, PAUSE, RESUME, TRIGGER, STOP],
  'Monitor jobs': [JOBS, HISTORY, DASHBOARD],
  'Elect a leader': [ELECT, LEADER],
  'Inspect or free a key': [LS, SHOW, REVOKE],
  'Check a store': [DOCTOR, TUNE, TORTURE],
  'Print SQL': [SCHEMA, FENCE],
}

const MAIN_COMMANDS = [...Object.values(COMMAND_GROUPS).flat(), SIMULATE, COMPLETION]

export const COMMANDS: readonly CommandSpec[] = [...MAIN_COMMANDS, helpSpec(MAIN_COMMANDS.map(({ name }) => name))]

export function findCommand(word: string): CommandSpec {
  const spec = COMMANDS.find(({ name }) => name === word)
  if (spec) return spec
  const names = COMMANDS.map(({ name }) => name)
  if (/^-(?:v|V|version)$/.test(word)) throw usageError(`unknown option ${word}; did you mean --version?`)
  if (word.startsWith('-'))
    throw usageError(
      `options come after the command: holdfast COMMAND ${shellWord(word)} … (except --help and --version); ` +
        'to run a program under a lease, use holdfast run KEY -- PROGRAM',
    )
  const near = nearest(word, names)
  const hint = near ? `did you mean ${near}?` : `valid commands: ${names.join(', ')}; see holdfast --help`
  throw usageError(`unknown command ${quoteInput(word)}; ${hint}`)
}
