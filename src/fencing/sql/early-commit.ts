/** Keeps a PostgreSQL transaction from committing while a guarded call in it is unfinished. */

const REFUSAL = 'holdfast: cannot commit, because a guarded call in this transaction has failed or is still running'

/** The cursor of a transaction that the guard has opened. */
export const OWN_CURSOR = 'holdfast'

/**
 * PostgreSQL runs a cursor `WITH HOLD` at COMMIT, and this one fails with 22P02. The transaction can therefore commit
 * only after the cursor is closed. Unlike a deferred constraint, it needs no privilege.
 */
export const forbidCommit = (cursor: string): string =>
  `DECLARE ${cursor} CURSOR WITH HOLD FOR SELECT CAST(concat('${REFUSAL}') AS INTEGER)`
