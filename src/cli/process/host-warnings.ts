/** Warns at startup about what this host lacks for running and supervising commands. */
import { ENGINE } from '../../runtime/engine.js'
import type { WarningListener } from '../../store.js'
import { cannotExecute } from './child.js'
import { canSeeProcesses } from './processes.js'
import { SHELL } from './shell.js'

export function checkShell(warn: WarningListener): void {
  if (!cannotExecute(SHELL)) return
  warn({
    name: 'HoldfastWarning',
    code: 'HOLDFAST_NO_SHELL',
    message:
      `the command will fail, because the shell ${SHELL} is missing or not executable. ` +
      'Install it, or use an image that has it.',
  })
}

/** Other systems never have `/proc`, so their users could do nothing about a warning. */
export function checkProcessList(warn: WarningListener): void {
  if (process.platform !== 'linux' || canSeeProcesses()) return
  const permission = ENGINE === 'deno' ? 'give Deno --allow-all' : 'add --allow-fs-read=/proc if you use --permission'
  warn({
    name: 'HoldfastWarning',
    code: 'HOLDFAST_NO_PROC',
    message:
      'holdfast cannot read its processes in /proc, so a descendant of the command that has its own process group ' +
      `can outlive the lease. Mount /proc for this PID namespace, or ${permission}.`,
  })
}
