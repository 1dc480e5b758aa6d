/** The deployments, workloads and faults that a torture run can be given. */

export const KINDS = [
  'sqlite',
  'redis',
  'sentinel',
  'cluster',
  'redlock',
  'postgres',
  'postgres-table',
  'mysql',
  'mysql-table',
  'etcd',
  'zookeeper',
  'kubernetes',
  'mongodb',
  'dynamodb',
] as const
/** Also the deployments that combine two kinds. */
export const LAUNCH_KINDS = [...KINDS, 'redlock-cluster'] as const
/** These always wait for a majority of their members. */
export const CONSENSUS_KINDS = ['etcd', 'zookeeper', 'mongodb'] as const
export const WORKLOADS = ['lease', 'election', 'once', 'semaphore'] as const
/** These run only when they are named. */
export const EXTRA_WORKLOADS = ['schedule', 'read-write'] as const
export const ALL_WORKLOADS = [...WORKLOADS, ...EXTRA_WORKLOADS] as const
export const FAULTS = [
  'kill-holder',
  'kill-waiter',
  'pause-holder',
  'pause-waiter',
  'block-holder',
  'partition',
  'lose-requests',
  'lose-replies',
  'delay',
  'restart',
  'restart-empty',
  'failover',
  'clock-step',
] as const
/** Faults whose effect remains while recovery is checked. Only the service workload has them by default. */
export const LASTING_FAULTS = ['silence', 'minority-down', 'open-transaction', 'read-only'] as const
/** Faults between servers. They run only when they are named, because the servers must be launched behind relays. */
export const REPLICATION_FAULTS = ['isolate-primary', 'lagging-replica', 'stalled-replica'] as const
export const ALL_FAULTS = [...FAULTS, ...LASTING_FAULTS, ...REPLICATION_FAULTS, 'reshard'] as const
export const REPLICATION_MODES = ['async', 'sync'] as const
export const WORKLOAD_CHOICES = [...ALL_WORKLOADS, 'service'] as const
export const HEARTBEATS = ['event-loop', 'standby-thread', 'thread'] as const

export type Kind = (typeof KINDS)[number]
export type LaunchKind = (typeof LAUNCH_KINDS)[number]
export type Workload = (typeof ALL_WORKLOADS)[number]
export type FaultName = (typeof ALL_FAULTS)[number]
export type ReplicationFaultName = (typeof REPLICATION_FAULTS)[number]
export type ReplicationMode = (typeof REPLICATION_MODES)[number]

export const isReplicationFault = (name: FaultName): name is ReplicationFaultName =>
  REPLICATION_FAULTS.some((each) => each === name)
