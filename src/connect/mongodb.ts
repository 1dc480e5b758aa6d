import type { StoreAdapter } from './adapter.js'
import { InputError } from './input-error.js'
import {
  describe,
  formatMongodbUrl,
  type MongodbDescription,
  PARAMETERS,
  parseMongodbUrl,
  usesTls,
} from './mongodb-url.js'
import { tlsDefaultsIf } from './tls-defaults.js'

export type { MongodbDescription }

export const mongodbAdapter: StoreAdapter<MongodbDescription> = {
  schemes: { mongodb: (url) => parseMongodbUrl(url, false), 'mongodb+srv': (url) => parseMongodbUrl(url, true) },
  parameters: PARAMETERS,
  endsWithName: /^mongodb.*[?&]holdfast-collection=(?:(?!\?holdfast-collection=)[^&])*$/i,
  restartGrace: false,
  usesDriver: true,
  format: formatMongodbUrl,
  describe,
  inheritedSettings: (store) => tlsDefaultsIf(usesTls(store)),
  async open(store) {
    const { openMongodb } = await import('./mongodb-client.js')
    return openMongodb(store)
  },
  quorumMember(store) {
    throw new InputError(`${describe(store)} cannot be a quorum member; list the members of a replica set in one URL`)
  },
}
