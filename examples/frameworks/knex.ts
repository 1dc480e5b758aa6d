/** Runs Knex migrations when a replica starts. The other replicas wait, and then find nothing to do. */
import type { Leases } from 'holdfast'
import type { Knex } from 'knex'

/** Returns the names of the migrations that this call applied. */
export async function migrate(leases: Leases, db: Knex): Promise<string[]> {
  await leases.check()
  return leases.run('migrations', { waitMs: 600_000 }, async (lease) => {
    const applied: string[] = []
    // A migration cannot be cancelled, so check the lease before each one.
    for (;;) {
      lease.assertHeld()
      const [, names] = await db.migrate.up()
      if (names.length === 0) return applied
      applied.push(...names)
    }
  })
}
