import type { StoreAdapter } from './adapter.js'

export interface DynamodbDescription {
  readonly kind: 'dynamodb'
}

export const dynamodbAdapter = { schemes: {} } as unknown as StoreAdapter<DynamodbDescription>
