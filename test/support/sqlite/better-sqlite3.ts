/**
 * Loads better-sqlite3 from tools/consumers. As a development dependency, it would make older versions of npm run
 * node-gyp, which needs Python and make, in every clone and in every installation from git.
 */
import { createRequire } from 'node:module'
import { consumerTool } from '../host/packaging.js'

export const Database = createRequire(import.meta.url)(consumerTool('better-sqlite3'))
