import { createRequire } from 'node:module'
import type pg from 'pg'

/** pg 8.7, which has no pipeline. */
export const oldPg: typeof pg = createRequire(new URL('../../../../tools/consumers/', import.meta.url))('pg-8.7')
