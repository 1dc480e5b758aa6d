/**
 * Makes a proxy that splits reads send a `select` to the primary. A locking clause does not apply to `with` queries, so
 * it locks nothing and needs no privilege. Other statements are returned unchanged.
 */
export const onPrimary = (statement: string): string =>
  statement.startsWith('select ') ? `with latest as (${statement}) select * from latest for update` : statement
