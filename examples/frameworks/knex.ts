/** Runs Knex migrations when a replica starts. The other replicas wait, and then find nothing to do. */
import type { Leases } from 'holdfast'
import type { Knex } from 'knex'

/**
 * Returns the names of the migrations that this call applied.
 *
 * Knex records each migration as a separate batch, so run `knex migrate:rollback` once for each migration that you want
 * to undo. Knex also keeps taking its own migration lock. If a crash leaves that lock set, clear it with `knex
 * migrate:unlock`.
 */
export async function migrate(leases: Leases, db: Knex): Promise<string[]> {
  await leases.check()
  return leases.run('migrations', { waitMs: 600_000 }, async (lease) => {
    const applied: string[] = []
    for (;;) {
      // An empty result of up() does not mean the end: a former holder may just have finished that migration.
      const [, pending] = await db.migrate.list()
      if (pending.length === 0) return applied
      // A migration cannot be cancelled, so check the lease before each one.
      lease.assertHeld()
      const [, names] = await db.migrate.up()
      applied.push(...names)
    }
  })
}
