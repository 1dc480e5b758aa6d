/** Lock implementations for etcd. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { createLeases } from '../../src/index.js'
import { etcdStore } from '../../src/stores/etcd.js'
import { load, versionOf } from '../support/peers.js'
import type { Contestant, Entry, Held, Setup } from './contestant.js'
import { entry } from './database.js'

interface Lease {
  grant(): Promise<string>
  revoke(): Promise<unknown>
}
interface Watcher {
  on(event: 'delete', listener: () => void): Watcher
  cancel(): Promise<unknown>
}
interface Entries {
  readonly kvs: readonly { readonly key: Buffer; readonly create_revision: string }[]
}
interface Etcd3 {
  lease(seconds: number): Lease
  lock(key: string): { ttl(seconds: number): { acquire(): Promise<Held> } }
  if(
    key: string,
    column: 'Create',
    operator: '==',
    value: number,
  ): { then(...steps: unknown[]): { commit(): Promise<unknown> } }
  put(key: string): { value(text: string): { lease(id: string): unknown } }
  getAll(): {
    prefix(text: string): {
      sort(by: 'Create', order: 'Ascend'): { keys(): Promise<string[]>; exec(): Promise<Entries> }
    }
  }
  get(key: string): { exec(): Promise<Entries> }
  watch(): { key(key: string): { create(): Promise<Watcher> } }
}

const etcd3 = ({ ports }: Setup): Etcd3 => {
  const { Etcd3: Client } = load<{ Etcd3: new (options: object) => Etcd3 }>('etcd3')
  return new Client({ hosts: ports.map((port) => `http://127.0.0.1:${port}`) })
}

/** The standard etcd recipe: each caller writes a key and watches its predecessor. The oldest key holds the lock. */
const recipe = async (setup: Setup): Promise<Contestant> => {
  const client = etcd3(setup)
  const acquire = async (name: string): Promise<Held> => {
    const lease = client.lease(setup.ttlMs / 1000)
    const id = await lease.grant()
    const [all, own] = [`${name}/`, `${name}/${id}`]
    await client.if(own, 'Create', '==', 0).then(client.put(own).value('').lease(id)).commit()
    for (;;) {
      const queue = (await client.getAll().prefix(all).sort('Create', 'Ascend').exec()).kvs.map(({ key }) => `${key}`)
      const before = queue[queue.indexOf(own) - 1]
      if (before === undefined) return { release: () => lease.revoke() }
      const watcher = await client.watch().key(before).create()
      await new Promise<void>((resolve) => {
        watcher.on('delete', resolve)
        // The predecessor may have been deleted before the watch began.
        void client
          .get(before)
          .exec()
          .then(({ kvs }) => kvs.length === 0 && resolve())
      })
      await watcher.cancel()
    }
  }
  return { acquire, hold: acquire }
}

const POLL_MS = 50

const lock = async (setup: Setup): Promise<Contestant> => {
  const client = etcd3(setup)
  const acquire = async (name: string): Promise<Held> => {
    for (;;) {
      try {
        return await client
          .lock(name)
          .ttl(setup.ttlMs / 1000)
          .acquire()
      } catch (error) {
        if ((error as Error).constructor.name !== 'EtcdLockFailedError') throw error
        await sleep(POLL_MS * (0.5 + Math.random()))
      }
    }
  }
  return { acquire, hold: acquire }
}

const etcdctl = async ({ ports: [port], ttlMs }: Setup): Promise<Contestant> => {
  const acquire = async (name: string): Promise<Held> => {
    const args = [`--endpoints=127.0.0.1:${port}`, 'lock', `--ttl=${ttlMs / 1000}`, name]
    const child = spawn('etcdctl', args, {
      env: { ...process.env, ETCDCTL_API: '3' },
      stdio: ['ignore', 'pipe', 'inherit'],
    })
    await once(child.stdout, 'data')
    const gone = once(child, 'exit')
    return {
      release() {
        child.kill('SIGINT')
        return gone
      },
    }
  }
  return { acquire, hold: acquire }
}

const leases = async ({ ports, ttlMs }: Setup): Promise<Contestant> => {
  const manager = createLeases(etcdStore({ endpoints: ports.map((port) => `http://127.0.0.1:${port}`) }), { ttlMs })
  const acquire = (key: string) => manager.acquire(key)
  return { acquire, hold: acquire }
}

const peer = versionOf('etcd3')

export const ETCD = {
  'etcd-recipe': entry('recipe', `The standard etcd lock recipe, implemented on etcd3 ${peer}.`, recipe),
  'etcd-holdfast': entry('holdfast', 'Default settings: wait queue, renewal and deadline.', leases),
  'etcd-lock': entry('etcd3 lock', `The lock of etcd3 ${peer}, retried every ${POLL_MS} ms.`, lock),
  'etcd-etcdctl': entry('etcdctl lock', 'A process for each lease.', etcdctl),
} as const satisfies Record<string, Entry>
