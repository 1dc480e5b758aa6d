const NAMES: Readonly<Record<string, string>> = {
  redis: 'Redis',
  sentinel: 'Sentinel',
  cluster: 'Cluster',
  redlock: 'Quorum',
  quorum: 'Quorum',
  postgres: 'PostgreSQL session locks',
  'postgres-table': 'PostgreSQL table',
  mysql: 'MySQL session locks',
  'mysql-table': 'MySQL table',
  zookeeper: 'ZooKeeper',
  kubernetes: 'Kubernetes',
  mongodb: 'MongoDB',
  dynamodb: 'DynamoDB (dynalite)',
}

/** Returns the name that the manual's tables use. */
export const storeName = (kind: string): string => NAMES[kind.replace(' ', '-')] ?? kind
