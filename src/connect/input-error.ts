/** An invalid URL or duration. Applications see a `TypeError`, and the CLI exits with 64. */
export class InputError extends TypeError {}
