import type { StoreAdapter } from './adapter.js'

export interface MongodbDescription {
  readonly kind: 'mongodb'
}

export const mongodbAdapter = { schemes: {} } as unknown as StoreAdapter<MongodbDescription>
