import type { Finding } from '../../store.js'
import { errorMessage } from '../../util/error-message.js'
import type { Requests } from './requests.js'

interface Table {
  readonly Replicas?: readonly { readonly RegionName?: string }[]
  readonly MultiRegionConsistency?: string
  readonly ProvisionedThroughput?: { readonly ReadCapacityUnits?: number; readonly WriteCapacityUnits?: number }
}
interface TimeToLive {
  readonly TimeToLiveStatus?: string
  readonly AttributeName?: string
}

const warning = (message: string): Finding => ({ level: 'warning', message })
const unchecked = (what: string) => (error: unknown) => [warning(`could not check ${what}: ${errorMessage(error)}`)]

/** Leases need neither request, so a refusal is only a warning. */
export async function checkTable(requests: Requests, signal: AbortSignal): Promise<Finding[]> {
  const findings = await Promise.all([
    requests
      .send<{ Table?: Table }>('DescribeTable', {}, signal)
      .then(({ Table = {} }) => tableFindings(Table), unchecked('whether this is a global table, which is unsafe')),
    requests
      .send<{ TimeToLiveDescription?: TimeToLive }>('DescribeTimeToLive', {}, signal)
      .then(({ TimeToLiveDescription = {} }) => ttlFindings(TimeToLiveDescription), unchecked('Time to Live')),
  ])
  return [...findings.flat(), { level: 'info', message: 'the DynamoDB store is experimental: it has not run on AWS' }]
}

function tableFindings({ Replicas = [], MultiRegionConsistency, ProvisionedThroughput = {} }: Table): Finding[] {
  const findings: Finding[] = []
  const global = `this is a global table (replicas: ${Replicas.map(({ RegionName }) => RegionName).join(', ')})`
  if (MultiRegionConsistency === 'STRONG')
    findings.push(warning(`${global} with strong consistency, which is untested; use a table in one region`))
  else if (Replicas.length > 0)
    findings.push({
      level: 'unsafe',
      message: `${global}: each region can grant the same key, and the last write wins; use a table without replicas`,
    })
  const { ReadCapacityUnits: reads, WriteCapacityUnits: writes } = ProvisionedThroughput
  if (writes)
    findings.push({
      level: 'info',
      message: `the table is provisioned for ${reads} reads and ${writes} writes a second; throttling can end leases`,
    })
  return findings
}

function ttlFindings({ TimeToLiveStatus = '', AttributeName }: TimeToLive): Finding[] {
  if (TimeToLiveStatus.startsWith('ENABL') && AttributeName === 'deleteAfter') return []
  return [warning('unused items are never deleted; enable Time to Live on the attribute deleteAfter')]
}
