/** Options for a test that needs `/proc`, `/dev/full`, `setsid` or the early takeover of a dead holder's key. */
export const LINUX_ONLY = { skip: process.platform !== 'linux' && 'Linux only' }

/** Options for a test of `holdfast run`, `cron` or `elect`. */
export const NOT_ON_WINDOWS = { skip: process.platform === 'win32' && 'not supported on Windows' }

const preloading = (file: string) => ({ NODE_OPTIONS: `--import=${new URL(`../imitations/${file}`, import.meta.url)}` })

/** The environment variables that make a Node.js process on Linux, and its descendants, imitate another system. */
export const IMITATIONS = { macOS: preloading('macos.js'), Windows: preloading('windows.js') }

/** The environment variables that hide `/bin/sh` from a Node.js process. */
export const WITHOUT_SHELL = preloading('no-shell.js')

/** The flags that turn on the permission model of Node.js, and allow only the network. */
export const RESTRICTED = ['--no-warnings', '--permission', '--allow-net']
