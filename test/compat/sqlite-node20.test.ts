/** On Node.js 20, 0.10.0 wrote its lease file with the driver that it shipped, `@photostructure/sqlite` 1.2.1. */
import assert from 'node:assert/strict'
import { cpSync, mkdirSync, statSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { connect } from 'holdfast/connect'
import { isolatedTest } from '../support/cli/fixture.js'
import { consumerTool, writeFiles } from '../support/host/packaging.js'
import { toolchainBin } from '../support/host/toolchains.js'
import { withRaw } from '../support/sqlite/raw.js'
import { releaseOf } from './versions.js'

const release = releaseOf('0.10.0')

/** That driver could not bind a string with NUL, so the release stored such text in another way. */
const KEYS = ['plain', 'a', 'a\0b', 'na\u00efve "\u{1f512}"']

const WRITER = `
  const { createLeases } = require('./lib/index.js')
  const { sqliteStore } = require('./lib/sqlite.js')
  const stringify = (value) => JSON.stringify(value, (_, each) => (typeof each === 'bigint' ? String(each) : each))
  async function main() {
    const store = sqliteStore({ path: 'leases.db' })
    const leases = createLeases(store, { ttlMs: 600000, label: 'old' })
    // Fences follow the clock, so only a raised counter shows that it was read.
    const floor = BigInt(Date.now() + 86400000) * 1000n
    const key = { namespace: 'other', name: 'raised' }
    const claim = { key, owner: 'o', label: 'old', ttlMs: 1000, lockDelayMs: 0, minHoldMs: 0, fenceFloor: floor }
    await store.acquire({ ...claim, life: 'outlives-process' }, { signal: new AbortController().signal })
    const written = []
    for (const key of ${JSON.stringify(KEYS)}) {
      await leases.once(key, { slot: 'a' }, () => {})
      await leases.once(key, { slot: 'b' }, () => Promise.reject(new Error('it failed'))).catch(() => {})
      const { runs } = await leases.history(key)
      const lease = await leases.acquire('held ' + key, { life: 'outlives-process' })
      written.push({ key, runs, fence: lease.fence, token: await lease.detach() })
    }
    await leases.run('kept', { minHoldMs: 600000 }, () => {})
    if (process.argv[2] === 'closed') await leases.close().then(() => store.close())
    const addons = Object.keys(require.cache).filter((file) => file.endsWith('.node'))
    require('node:fs').writeSync(1, stringify({ floor, written, addons }))
    if (process.argv[2] === 'killed') process.kill(process.pid, 'SIGKILL')
  }
  main()`

const plain = (value: unknown) =>
  JSON.parse(JSON.stringify(value, (_, each) => (typeof each === 'bigint' ? String(each) : each)))

for (const end of ['closed', 'killed'])
  isolatedTest(`the leases, fences, slots and histories of a writer that was ${end} open whole`, async (cli) => {
    writeFiles(cli.directory, { 'writer.cjs': WRITER })
    cpSync(join(release.root, 'dist/bundle/cjs'), join(cli.directory, 'lib'), { recursive: true })
    mkdirSync(join(cli.directory, 'node_modules/@photostructure'), { recursive: true })
    symlinkSync(consumerTool('photostructure-sqlite-1'), join(cli.directory, 'node_modules/@photostructure/sqlite'))
    const { stdout, stderr } = await cli.spawn(join(toolchainBin('node20'), 'node'), ['writer.cjs', end]).ended
    assert.notEqual(stdout, '', stderr)
    const { floor, written, addons } = JSON.parse(stdout)
    assert.match(addons.join(), /^[^,]*photostructure-sqlite-1[^,]*$/)
    const path = join(cli.directory, 'leases.db')
    assert.equal(Boolean(statSync(`${path}-wal`, { throwIfNoEntry: false })?.size), end === 'killed')

    await using leases = await connect(`sqlite:${path}`)
    assert.equal(written.length, KEYS.length)
    const highest = BigInt(written.at(-1).fence)
    assert.ok(highest > BigInt(floor))
    for (const { key, runs, fence, token } of written) {
      const history = await leases.history(key)
      assert.deepEqual(plain(history.runs), runs)
      assert.deepEqual(
        history.runs.map(({ slot, outcome }) => `${slot} ${outcome}`),
        ['b failed', 'a succeeded'],
      )
      assert.deepEqual(await leases.once(key, { slot: 'a' }, assert.fail), {
        ran: false,
        reason: 'done',
        outcome: 'succeeded',
      })
      assert.equal((await leases.once(key, { slot: 'c' }, () => {})).ran, true)

      const holding = await leases.inspect(`held ${key}`)
      assert.deepEqual([holding.state, holding.fence, holding.label], ['held', BigInt(fence), 'old'])
      assert.equal(await leases.tryAcquire(`held ${key}`), null)
      assert.equal(await (await leases.adopt(token)).release(), 'released')
      await leases.run(`held ${key}`, (lease) => assert.ok(lease.fence > highest))
    }
    assert.equal((await leases.inspect('kept')).state, 'kept')
    assert.deepEqual(
      withRaw(path, (raw) => raw.prepare('PRAGMA integrity_check').all()),
      [{ integrity_check: 'ok' }],
    )
  })
