import { StoreError } from '../../../errors.js'
import type { HeldRef, LossReason, ReadRecordOutcome, WriteRecordOutcome } from '../../../store.js'
import { keyId } from '../../shared/key-id.js'
import { MAX_RECORD_BATCH, type RecordWrite } from '../../shared/record-table.js'
import { PoolBatcher } from '../pool/batcher.js'
import type { Connections } from '../pool/connections.js'

const BY_KEY = { maxSize: MAX_RECORD_BATCH, isForHolder: true, idOf: ({ key }: HeldRef) => keyId(key) }

export const recordReader = (connections: Connections): PoolBatcher<HeldRef, ReadRecordOutcome> =>
  new PoolBatcher(connections, {
    ...BY_KEY,
    async send(dialect, batch) {
      const records = await dialect.records.read(batch)
      const reasons = records.includes(null) ? await dialect.check(batch) : []
      return records.map((values, i) => (values ? { kind: 'read', values } : lost(reasons[i])))
    },
  })

export const recordWriter = (connections: Connections): PoolBatcher<RecordWrite, WriteRecordOutcome> =>
  new PoolBatcher(connections, {
    ...BY_KEY,
    isWrite: true,
    async send(dialect, batch) {
      const stored = await dialect.records.write(batch)
      const reasons = stored.includes(false) ? await dialect.check(batch).catch(failAfterWrite) : []
      return stored.map((isStored, i) => (isStored ? { kind: 'written' } : lost(reasons[i])))
    },
  })

const lost = (reason: LossReason | null | undefined) => ({ kind: 'lost', reason: reason ?? 'missing' }) as const

function failAfterWrite(cause: Error): never {
  throw new StoreError(cause.message, 'unknown', { cause })
}
