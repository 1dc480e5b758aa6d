/** Lets a test set how long the disk syncs of an etcd member take, by running it under `slow-disk.c`. */
import { execFileSync } from 'node:child_process'
import { mkdtempSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import type { EtcdMember } from '../../../lab/torture/servers/etcd.js'
import { findProgram } from '../../../lab/torture/servers/programs.js'

const SOURCE = fileURLToPath(new URL('../../../../test/support/etcd/slow-disk.c', import.meta.url))

export const STALLED = 3_600_000

/** Applies to the members that this process starts afterwards. Their cluster needs the option `syncs`. */
export function controlDisks(): (member: EtcdMember, syncMs: number) => void {
  const home = mkdtempSync(join(tmpdir(), 'holdfast-disks-'))
  process.on('exit', () => rmSync(home, { recursive: true, force: true }))
  execFileSync('cc', ['-o', join(home, 'slow-disk'), SOURCE, '-lpthread'])
  process.env.SLOW_DISK_PROGRAM = findProgram(['etcd'], 'etcd-server')
  process.env.SLOW_DISK_HOME = home
  const script = '#!/bin/sh\nexec "$SLOW_DISK_HOME/slow-disk" "$SLOW_DISK_HOME" "$SLOW_DISK_PROGRAM" "$@"\n'
  writeFileSync(join(home, 'etcd'), script, { mode: 0o755 })
  process.env.PATH = `${home}${delimiter}${process.env.PATH}`
  return ({ pid }, syncMs) => {
    writeFileSync(join(home, 'next'), `${syncMs}`)
    renameSync(join(home, 'next'), join(home, `${pid}`))
  }
}
