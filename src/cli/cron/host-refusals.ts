/** Finds the reasons why this host would fail the jobs of a crontab, or run them at other times than cron. */
import { isAbsolute, join } from 'node:path'
import { shellWord } from '../../display/shell.js'
import { Calendar, hostZoneName } from '../../jobs/schedule/calendar.js'
import { usageError } from '../exit.js'
import { cannotExecute } from '../process/child.js'
import { SHELL } from '../process/shell.js'
import { AT_STARTUP, type CrontabEntry } from './crontab.js'
import type { HookScripts } from './hooks.js'

interface Defaults {
  readonly timeZone: string | undefined
  readonly directory?: string | undefined
}

/** Each cause is reported once, with the first line that it affects. */
export const hostRefusals = (entries: readonly CrontabEntry[], defaults: Defaults, wallMs: number): string[] => [
  ...missingShells(entries, defaults),
  ...missingZone(entries, defaults, wallMs),
]

/** @throws CliError (exit 64) if there is a hook, and no shell to run it. */
export function assertHookShell({ onFailure, onSuccess }: HookScripts): void {
  if ((onFailure ?? onSuccess) === undefined || !isMissing(SHELL)) return
  const flag = onFailure === undefined ? '--on-success' : '--on-failure'
  throw usageError(`${flag} needs ${describeMissing(SHELL)}. Install it, or omit the option`)
}

const describeMissing = (shell: string): string => `the shell ${shellWord(shell)}, which is missing or not executable`

function isMissing(shell: string, path = process.env.PATH): boolean {
  // Only a dry run works on Windows, and it checks the file for another host.
  if (process.platform === 'win32') return false
  const candidates = shell.includes('/') ? [shell] : path?.split(':').map((directory) => join(directory, shell))
  // A relative path depends on the directory of the job.
  return candidates?.every((each) => isAbsolute(each) && cannotExecute(each)) ?? false
}

function missingShells(entries: readonly CrontabEntry[], defaults: Defaults): string[] {
  const refusals = new Map<string, string>()
  for (const { line, variables, settings } of entries) {
    // The system's shell changes to the job's directory.
    const shells = [variables.SHELL || SHELL, ...((settings?.directory ?? defaults.directory) ? [SHELL] : [])]
    for (const shell of shells) {
      if (refusals.has(shell) || !isMissing(shell, variables.PATH)) continue
      const advice = shell === SHELL ? 'use an image that has it' : 'correct SHELL in the file'
      refusals.set(shell, `line ${line}: the job needs ${describeMissing(shell)}. Install it, or ${advice}`)
    }
  }
  return [...refusals.values()]
}

function missingZone(entries: readonly CrontabEntry[], defaults: Defaults, wallMs: number): string[] {
  if (defaults.timeZone !== undefined) return []
  const entry = entries.find(
    ({ cron, timeZone }) => cron !== AT_STARTUP && Calendar.of(cron, timeZone, wallMs).ignoresHostZone(wallMs),
  )
  if (!entry) return []
  const zone = hostZoneName()
  return [
    `line ${entry.line}: no time zone is named, and "${entry.cron}" has other times in UTC than in this host's zone. ` +
      `For the times that cron would use, pass --time-zone ${zone ?? 'with the name of that zone'}. ` +
      "If holdfast already runs this file, --time-zone UTC keeps today's times. " +
      'The variable TZ applies only to commands',
  ]
}
