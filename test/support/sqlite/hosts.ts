/** Test options that skip a test if the machine lacks a capability or tool. */
import { spawnSync } from 'node:child_process'
import { chmodSync, existsSync, readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'

/** Skips a test unless the requirement is met. In CI the test runs anyway, so that a missing tool is a failure. */
export const needs = (isAvailable: boolean, reason: string): { skip?: string } =>
  isAvailable || process.env.CI ? {} : { skip: reason }

const canUnshare =
  process.platform === 'linux' && spawnSync('unshare', ['--mount', '--pid', '--fork', 'true']).status === 0
export const privileged = needs(canUnshare, 'needs Linux and permission to create namespaces')

const findFaketime = (): string | undefined => {
  const root = '/usr/lib'
  const directories = existsSync(root) ? readdirSync(root).map((directory) => join(root, directory, 'faketime')) : []
  return directories.map((directory) => join(directory, 'libfaketime.so.1')).find((path) => existsSync(path))
}
export const faketime = findFaketime()
export const withFaketime = needs(faketime !== undefined, 'needs libfaketime')

const sshfsRuns =
  existsSync('/dev/fuse') &&
  existsSync('/usr/lib/openssh/sftp-server') &&
  spawnSync('sshfs', ['--version']).status === 0
export const withSshfs = {
  ...privileged,
  ...(canUnshare ? { skip: sshfsRuns ? false : 'needs sshfs, sftp-server and /dev/fuse' } : {}),
}

/** Makes a directory and its files accessible to all users. */
export function openToAll(directory: string): void {
  chmodSync(directory, 0o777)
  for (const name of readdirSync(directory)) {
    const path = join(directory, name)
    if (statSync(path).isFile()) chmodSync(path, 0o666)
  }
}
