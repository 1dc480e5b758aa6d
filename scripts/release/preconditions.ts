/** Decides whether the working directory can become a release. Each check throws an error that says what to do. */
import { execFileSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { mayNameVersion, setVersion } from './set-version.js'

export const git = (...args: string[]): string => execFileSync('git', args, { encoding: 'utf8', stdio: 'pipe' })

const read = (path: string): string => readFileSync(path, 'utf8')
const currentVersion = (): string => JSON.parse(read('package.json')).version
/** The changelog's headings, newest first, such as `Unreleased` and `0.6.0 (2026-12-29)`. */
const headings = (): string[] => read('CHANGELOG.md').match(/(?<=^## ).*/gm) ?? []

/** The current version is accepted until it is tagged or the changelog moves on, so that a release can be repeated. */
export function checkVersion(version: string): void {
  if (!/^(?:0|[1-9]\d*)(?:\.(?:0|[1-9]\d*)){2}$/.test(version))
    throw new Error(`${JSON.stringify(version)} is not a version. Give three numbers, such as 1.2.0.`)
  const current = currentVersion()
  if (version.localeCompare(current, 'en', { numeric: true }) < 0)
    throw new Error(`${version} is lower than ${current}, the version in package.json. Give a higher version.`)
  const [newest = '', ...older] = headings()
  const isOfVersion = (heading: string) => heading.startsWith(`${version} (`)
  if (older.some(isOfVersion) || git('tag', '--list', `v${version}`) !== '')
    throw new Error(`${version} has already been released. Give a higher version.`)
  if (newest !== 'Unreleased' && !isOfVersion(newest))
    throw new Error('CHANGELOG.md does not begin with a section "Unreleased". Describe the changes under that heading.')
}

/** The only uncommitted changes may be those that releasing this version makes. */
export function checkClean(version: string): void {
  const date = /\((.*)\)/.exec(headings()[0] ?? '')?.[1] ?? ''
  const isFromRelease = (status: string, path: string): boolean => {
    if (path.startsWith('docs/api/')) return currentVersion() === version
    if (!/^[ M]{2}$/.test(status) || !mayNameVersion(path) || !existsSync(path)) return false
    return read(path) === setVersion(path, git('show', `HEAD:${path}`), { version, date })
  }
  const changes = git('status', '--porcelain', '-z', '--no-renames', '--untracked-files=all')
    .split('\0')
    .filter((line) => line !== '' && !isFromRelease(line.slice(0, 2), line.slice(3)))
  if (changes.length > 0)
    throw new Error(`These files have uncommitted changes. Commit or remove the changes first.\n${changes.join('\n')}`)
}
