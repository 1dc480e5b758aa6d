/** The session's `application_name`, which other clients show as the label of a holder or waiter. */

/** The server keeps 63 printable ASCII characters. The prefix is there because an array element cannot be empty. */
export const encodeName = (label: string): string =>
  `x${Buffer.from(label.replace(/[^ -~]/g, '?').slice(0, 63)).toString('hex')}`

/** `encoded` is an SQL expression for a result of {@link encodeName}. */
export const setName = (encoded: string): string =>
  `set_config('application_name', convert_from(decode(substr(${encoded}, 2), 'hex'), 'SQL_ASCII'), false)`
