/** Reaches a built package through its `package.json`, as its users do. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import type { LeasesOptions } from '../../../src/core/options.js'
import type { Client } from './clients.js'

export function loader(root: string) {
  const { exports } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'))
  return (entry: string) => import(pathToFileURL(join(root, exports[entry].default)).href)
}

export const optionsOf = ({ leases, ttlMs }: Client): LeasesOptions => ({
  ...leases,
  ttlMs,
  fenceFloor: BigInt(`${leases.fenceFloor ?? 0}`),
})
