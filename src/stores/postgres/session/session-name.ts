/** The session's `application_name`, which other clients show as the label of a holder or waiter. */

import { redactText } from '../../../util/redact.js'

/** The server keeps 63 printable ASCII characters. The prefix is there because an array element cannot be empty. */
export function encodeName(label: string): string {
  // After the cut, a display could no longer recognise a password.
  const name = label.length > 63 ? redactText(label) : label
  return `x${Buffer.from(name.replace(/[^ -~]/g, '?').slice(0, 63)).toString('hex')}`
}

/** `encoded` is an SQL expression for a result of {@link encodeName}. */
export const setName = (encoded: string): string =>
  `set_config('application_name', convert_from(decode(substr(${encoded}, 2), 'hex'), 'SQL_ASCII'), false)`
