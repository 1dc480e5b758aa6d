/** Load this with `node --import` to imitate Windows. Absolute paths get no drive letter. */
import childProcess, { ChildProcess } from 'node:child_process'
import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { constants } from 'node:os'
import path from 'node:path'
import { imitate, mapPaths, systemError, wrap } from './shared.js'

const linux = { ...fs }
imitate('win32', import.meta.url)

// A signal can only end a process, which cannot handle it.
function translate(signal: string | number = 'SIGTERM') {
  if (signal === 0) return 0
  // Node.js passes the `killSignal` of `spawn()` as a number.
  const fatal = ['SIGINT', 'SIGKILL', 'SIGQUIT', 'SIGTERM'] as const
  if (fatal.some((name) => signal === name || signal === constants.signals[name])) return 'SIGKILL'
  throw systemError('ENOSYS', `kill ${signal}`)
}
wrap(ChildProcess.prototype, 'kill', (kill, signal) => kill(translate(signal)))
wrap(process, 'kill', (kill, pid, signal) => kill(pid, translate(signal)))

// There is no POSIX shell, and none of its tools.
const locate = (file: string) => (file === process.execPath ? file : `/not-on-windows/${file}`)
wrap(ChildProcess.prototype, 'spawn', (spawn, options) => spawn({ ...options, file: locate(options.file) }))
for (const name of ['spawnSync', 'execFileSync'])
  wrap(childProcess, name, (run, file, ...rest) => run(locate(file), ...rest))

// Every writable file has mode 0666.
for (const name of ['statSync', 'lstatSync'])
  wrap(fs, name, (stat, ...args) => {
    const found = stat(...args)
    if (found) found.mode |= typeof found.mode === 'bigint' ? 0o666n : 0o666
    return found
  })

function unlessGone(read: () => string[]): string[] {
  try {
    return read()
  } catch {
    return []
  }
}

/** Lists the files that a process and its descendants have open. */
function openFiles(pid: number | string): string[] {
  const descriptors = unlessGone(() => linux.readdirSync(`/proc/${pid}/fd`))
  const children = unlessGone(() => linux.readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').match(/\d+/g) ?? [])
  const own = descriptors.flatMap((fd) => unlessGone(() => [linux.readlinkSync(`/proc/${pid}/fd/${fd}`)]))
  return [...own, ...children.flatMap(openFiles)]
}

// A database cannot be deleted while SQLite has it open.
function removeUnlessOpen(remove, target, options) {
  const busy = openFiles(process.pid).find((file) => file.endsWith('.db') && `${file}/`.startsWith(`${target}/`))
  if (busy) throw systemError('EBUSY', `unlink ${busy}`)
  return remove(target, options)
}
wrap(fs, 'rmSync', removeUnlessOpen)
wrap(fs.promises, 'rm', async (...args) => removeUnlessOpen(...args))

// Listings have backslashes, and paths may have either separator.
mapPaths((given) => given.replaceAll('\\', '/'))
wrap(fs, 'readdirSync', (list, ...args) => list(...args).map((entry) => entry.replaceAll?.('/', '\\') ?? entry))
// Only `import { sep }` may see the backslash, because the module loader reads this property too.
path.sep = '\\'
syncBuiltinESMExports()
path.sep = '/'
