import { StoreUnsafeError } from '../../errors.js'
import { withShortForm } from '../../util/short-form.js'
import { APPLY_SCHEMA } from '../shared/migration.js'

/** The SQL in `remedy` can have 800 characters, too many for a line of a log, so warnings name a command instead. */
export const missingGrantsError = (problem: string, remedy: string, cause: unknown): StoreUnsafeError =>
  withShortForm(new StoreUnsafeError(`${problem}. ${remedy}`, { cause }), {
    message: `${problem}. ${APPLY_SCHEMA}`,
    cause: 'missing grants',
  })
