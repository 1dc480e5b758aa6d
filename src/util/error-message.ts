/** Returns the message of a thrown value. Node.js reports a failed dual-stack connection as an empty AggregateError. */
export function errorMessage(error: unknown): string {
  if (error instanceof AggregateError && error.message === '') return error.errors.map(errorMessage).join('; ')
  return error instanceof Error ? error.message : String(error)
}

/** Removes a leading store location from a message, so that an enclosing message does not name it twice. */
export function stripLocation(message: string, location: string): string {
  return message.startsWith(location) ? message.slice(location.length).replace(/^:? /, '') : message
}
