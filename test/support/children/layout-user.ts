/**
 * Takes each key that it reads from stdin in all the given stores, without waiting, and keeps it.
 * Usage: layout-user.js TARGETS_AS_JSON OPTIONS_AS_JSON
 * The option `unrelated` opens a further store, which is never used.
 */
import { createInterface } from 'node:readline'
import { connect } from '../../../src/connect/index.js'

const [targets, { unrelated, ...options }] = process.argv.slice(2).map((text) => JSON.parse(text))
const warnings: string[] = []
const onWarning = ({ code, message }) => void warnings.push(`${code} ${message}`)
if (unrelated) await connect(unrelated.url, { namespace: unrelated.namespace })
const stores = []
for (const target of targets) stores.push(await connect(target, { ttlMs: 30_000, onWarning, ...options }))

for await (const key of createInterface({ input: process.stdin })) {
  try {
    for (const leases of stores) await (key === 'check' ? leases.check() : leases.acquire(key, { waitMs: 0 }))
    console.log(JSON.stringify({ event: 'answer', result: 'ok', warnings }))
  } catch ({ code, message }) {
    console.log(JSON.stringify({ event: 'answer', result: code, message, warnings }))
  }
}
process.exit()
