import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { memoryStore } from '../../src/stores/memory.js'
import { sqliteStore } from '../../src/stores/sqlite.js'
import { exposeGc } from '../../test/support/checks/expose-gc.js'
import { findLeaks, measureGrowth } from '../../test/support/checks/leaks.js'

export const summary =
  'checks memory and SQLite for leaks over 10,000 cycles, 1,000 losses and 100,000 keys (about 5 min)'

const LOAD = { cycles: 10_000, lost: 1000, keys: 100_000, refused: 10_000 }

export async function run(): Promise<void> {
  exposeGc()
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-leaks-'))
  const log = (line: string) => console.log(line)
  try {
    console.log('memory')
    const inMemory = findLeaks(await measureGrowth(memoryStore(), LOAD, log))
    console.log('SQLite')
    const inSqlite = findLeaks(await measureGrowth(sqliteStore({ path: join(directory, 'leases.db') }), LOAD, log))
    if (inMemory.length + inSqlite.length > 0) throw new Error([...inMemory, ...inSqlite].join('; '))
  } finally {
    rmSync(directory, { recursive: true })
  }
}
