import assert from 'node:assert/strict'
import { cpSync, renameSync, rmSync } from 'node:fs'
import { test } from 'node:test'
import { etcdFixture } from '../../support/etcd/fixture.js'

const fixture = await etcdFixture({ syncs: true })

test('a running client warns after a restore, but not after a restart', async (t) => {
  const [member] = fixture.cluster.members
  const warnings: string[] = []
  const leases = fixture.leases(t, { onWarning: ({ code }) => warnings.push(code) })
  const warnsAfter = async (change: () => void) => {
    await member.kill()
    change()
    await member.start()
    await fixture.cluster.ready()
    for (let n = 0; n < 5; n++) await leases.run('k', () => {})
    return warnings.includes('HOLDFAST_FENCE_WENT_BACK')
  }
  const backup = `${member.data}.backup`
  const restore = () => {
    rmSync(member.data, { recursive: true })
    renameSync(backup, member.data)
  }
  await leases.run('k', () => {})
  assert.equal(await warnsAfter(() => cpSync(member.data, backup, { recursive: true })), false)
  assert.equal(await warnsAfter(restore), true)
})
