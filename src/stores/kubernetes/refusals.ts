/** Explains the API server's error replies. */

/** The fields of a `Status` object, if the reply is one. */
export type Status =
  { kind?: string; message?: string; details?: { kind?: string }; metadata?: { continue?: string } } | null | undefined

export const NO_NAMESPACE = 'create the namespace, or check its name'
const NO_CREDENTIALS =
  'no credentials were sent; set tokenFile (token-file in a store URL), or a user in the kubeconfig'
const FEWER_LEASES = 'if keys are used only once, set prunePlainNames (prune-plain-names=yes in a store URL)'
const REMEDIES: readonly (readonly [RegExp, string])[] = [
  [/exceeded quota/, `raise the ResourceQuota for count/leases.coordination.k8s.io; ${FEWER_LEASES}`],
  [/status unknown for quota/, 'check that the controller manager is running, because it counts the quota'],
  [/database space exceeded/, `the cluster's etcd is full, so free space in it and disarm its alarm; ${FEWER_LEASES}`],
  [/because it is being terminated/, 'use a namespace that is not being deleted'],
  [/admission webhook|failed calling webhook|AdmissionPolicy/, "exempt this account's Leases from that policy"],
]

/**
 * Whether the server objects to the request itself, so that repeating it is useless. A 401, 403 or 404 can pass: tokens
 * rotate, a new Role or namespace takes a moment to apply, and pruning frees quota.
 */
export const isLasting = (status: number): boolean => [400, 405, 406, 413, 415, 422].includes(status)

export function explain(verb: string, status: number, body: Status, hasCredentials: boolean): string {
  if (body?.kind !== 'Status')
    return `the reply (HTTP ${status}) is not from a Kubernetes API server${status < 500 ? '; check the address' : ''}`
  const { message = '' } = body
  if (status === 404 && body.details?.kind === 'namespaces') return `${message}; ${NO_NAMESPACE}`
  if (status === 401 ? !hasCredentials : message.includes('User "system:anonymous"'))
    return `cannot ${verb} Leases (${status}): ${NO_CREDENTIALS}`
  if (status === 401) return 'the API server refused the credentials (401); check the token or the kubeconfig'
  const remedy = / cannot \w+ resource /.test(message)
    ? `add the verb "${verb}" on leases.coordination.k8s.io to the account's Role`
    : REMEDIES.find(([pattern]) => pattern.test(message))?.[1]
  return `cannot ${verb} Leases (${status}): ${message}${remedy ? `; ${remedy}` : ''}`
}
