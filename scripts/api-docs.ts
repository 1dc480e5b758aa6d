/** `npm run docs:api` writes the signatures and examples of every export, and the CLI's options, to docs/api/. */
import { mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { apiPages } from './api-docs/pages.js'

const root = fileURLToPath(new URL('../..', import.meta.url))
const directory = join(root, 'docs/api')
const pages = apiPages(root)

rmSync(directory, { recursive: true, force: true })
mkdirSync(directory)
for (const [file, text] of pages) writeFileSync(join(directory, file), text)
