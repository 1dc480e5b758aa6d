/** Reads the command of a line in a crontab. */

import { createHash } from 'node:crypto'
import type { ScheduleOptions } from '../../jobs/schedule/options.js'
import type { Leftovers } from '../run/leftovers.js'

/**
 * Divides the text at the first `%` without a backslash. Later ones end the lines of the input. As in Debian's cron,
 * `\\` stands for one backslash in the script, but not in the input.
 */
export function splitInput(text: string): { script: string; input: string } {
  const [head = ''] = /^(?:\\.?|[^\\%])*/s.exec(text) ?? []
  const input = text.slice(head.length + 1).replace(/\\?%/g, (match) => (match === '%' ? '\n' : '%'))
  return {
    script: head.replace(/\\([\\%])/g, '$1'),
    input: input === '' || input.endsWith('\n') ? input : `${input}\n`,
  }
}

/** A word whose end can be found without parsing a substitution. */
const WORD = String.raw`(?:'[^']*'|"[^"\\${'`'}({]*"|[^\s'"\\${'`'}({;&|])*`
/** Skips `cd DIR &&` and assignments. */
const PROGRAM = new RegExp(String.raw`^(?:cd\s+(?=\S)${WORD}\s*(?:&&|;)\s*|\w+=${WORD}\s+)*([\w./~$+-]+)(?:[\s;]|$)`)
const MAX_NAME_LENGTH = 40

/** Every release must derive the same key, which is stored. It shows no argument, since one can be a password. */
export function deriveKey(command: string, times = ''): string {
  const name = /\w[\w.+-]*$/.exec(PROGRAM.exec(splitInput(command).script)?.[1]?.slice(-255) ?? '')?.[0] ?? 'job'
  const hash = createHash('sha256').update(times).update(command).digest('hex')
  return `${name.slice(0, MAX_NAME_LENGTH)}-${hash.slice(0, 8)}`
}

/** The options that decide which warnings and errors apply to a command. */
export interface Supervision extends Pick<ScheduleOptions, 'retries' | 'retryDelayMs' | 'catchUpMs'> {
  readonly leftovers?: Leftovers | undefined
  readonly maxHoldMs?: number | undefined
  readonly skipWhileRunning?: boolean | undefined
  /** Whether the command has its own pipes, as with `--prefix-output` or a hook. */
  readonly capturesOutput?: boolean
  /** Whether this host can make real pipes, which every command then has unless it leaves processes running. */
  readonly hasPipes?: boolean
}

/** Names what a command probably does not do as its author expects. */
export function commandWarnings(command: string, supervision: Supervision, shell = ''): string[] {
  const { leftovers, capturesOutput, hasPipes } = supervision
  const { script, input } = splitInput(command)
  const unquoted = script.replace(/\\.|'[^']*'|"(?:\\.|[^"\\])*"|`[^`]*`/gs, '_')
  const isOpen = /["'`]|[({][^(){}]*$/.test(unquoted)
  const warnings: string[] = []
  if (input !== '' && (isOpen || script.endsWith('+') || (/\s\S+$/.test(script) && /^\S/.test(input))))
    warnings.push(
      'the command ends at the first %, as in cron. For a percent sign, write \\%; for input, put a blank before it',
    )
  if (/^-[nqs]\s/.test(script)) warnings.push('options before the command, as in cronie, make it fail. Remove them')
  if (input !== '' && /\/dev\/stdin|\/fd\/0/.test(script.replace(/\bcat\s*\|[^;&|]+/g, '')))
    warnings.push(
      'the input after % is a socket, which Linux cannot open by a path. Put "cat |" before the program that reads it',
    )
  const sharesOutput = !capturesOutput && (!hasPipes || leftovers === 'leave')
  if (sharesOutput && /\/dev\/std(?:out|err)\b|\/(?:dev|self)\/fd\/[12]\b/.test(script))
    warnings.push(
      "this reopens holdfast's output, which can fail or truncate a log. " +
        'Redirect with >&1 or >&2 instead. If a program needs the path, pass --prefix-output',
    )
  if (leftovers !== 'leave' && /(?:^|[\s;&|(/])(?:setsid|start-stop-daemon|daemonize)\s/.test(unquoted))
    warnings.push('a daemon is ended with the run that started it, unless the job has leftovers=leave')
  if (leftovers !== 'leave') warnings.push(...backgroundWarnings(unquoted, shell))
  if (/\s#\s*(?:holdfast|name):/.test(unquoted))
    warnings.push('a name or settings after the command are ignored. Put the comment on a line before it')
  return warnings
}

function backgroundWarnings(unquoted: string, shell: string): string[] {
  const code = unquoted.replace(/\s#.*/s, '').replace(/\(\([^()]*\)\)|&&|[<>|]&/g, '_')
  const warnings: string[] = []
  const redirections = [...new Set(code.match(/&>>?/g))].map((each) => `${each.slice(1)}FILE 2>&1 for ${each}FILE`)
  if (redirections.length > 0 && !/(?:bash|zsh)$/.test(shell))
    warnings.push(
      'in a shell such as dash, &> starts the command in the background, so the run succeeds even if it fails. ' +
        `Write ${redirections.join(', and ')}`,
    )
  // With an argument, `wait` returns the exit code of the work.
  if (/&(?!>)/.test(code.replace(/^.*\bwait\s+["$_-]/s, '')))
    warnings.push(
      'the exit code of a command before & is lost, so the run succeeds even if it fails. ' +
        'Remove a final &, write && for one between commands, and quote one in an argument. ' +
        'If the process should outlive the run, set leftovers=leave',
    )
  return warnings
}
