/** Load this with `node --import` to imitate an image without `/bin/sh`. A test can still start `sh` through `PATH`. */
import { ChildProcess } from 'node:child_process'
import { syncBuiltinESMExports } from 'node:module'
import { mapPaths, wrap } from './shared.js'

const hide = (path: string) => (path === '/bin/sh' ? '/missing/sh' : path)

mapPaths(hide)
wrap(ChildProcess.prototype, 'spawn', (spawn, options) => spawn({ ...options, file: hide(options.file) }))
syncBuiltinESMExports()
