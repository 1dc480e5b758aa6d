/** Reaches the parts of `Leases` that are not public. It may come from another copy or version of this package. */
import type { JobStatus, Leases } from '../index.js'
import type { OPERATOR_API, OperatorApi } from '../jobs/operator-api.js'
import type { JOBS } from '../jobs/shared.js'

export const operatorApiOf = (leases: Leases): OperatorApi =>
  leases[Symbol.for('holdfast.operatorApi') as typeof OPERATOR_API] ?? forVersion5(leases)

export const listsNames = (leases: Leases): boolean =>
  leases[Symbol.for('holdfast.jobs') as typeof JOBS].host.traits.listsNames

/** Version 0.5.0 lists in the order of keys, and cannot make a trigger conditional. */
const forVersion5 = (leases: Leases): OperatorApi => ({
  async survey(prefix, limit) {
    const items: JobStatus[] = []
    for await (const job of leases.jobs(prefix, { details: true })) {
      if (items.length === limit) return { items, unchecked: [], isTruncated: true }
      items.push(job)
    }
    return { items, unchecked: [], isTruncated: false }
  },
  storeProblems: async () => [],
  rerun: () =>
    Promise.reject(new TypeError('a rerun needs leases of holdfast 0.6.0 or later; use the command instead')),
})
