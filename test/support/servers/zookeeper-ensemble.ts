import {
  zookeeperEnsemble as launchEnsemble,
  ZookeeperEnsemble,
} from '../../../lab/torture/servers/zookeeper-ensemble.js'
import { makeCertificates } from './certificates.js'
import type { ZookeeperOptions } from './zookeeper.js'

export { ZookeeperEnsemble }

/** Resolves when all members are ready. The caller must call `end()`. */
export function zookeeperEnsemble(options: ZookeeperOptions = {}, layout?: Parameters<typeof launchEnsemble>[1]) {
  return launchEnsemble({ ...options, tls: options.tls ? makeCertificates : undefined }, layout)
}
