/**
 * If holdfast is not installed, plain npx downloads and runs whichever package has that name in the registry, without
 * asking if stdin is not a terminal. With `--no-install`, it fails instead.
 */
import assert from 'node:assert/strict'
import { readdirSync, readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'

const root = fileURLToPath(new URL('../../../..', import.meta.url))
const MAY_DOWNLOAD = /\b(?:npx|npm (?:exec|x)|pnpx|bunx|(?:pnpm|yarn) dlx) +(?!--no-install )(?:-\S* +)*holdfast\b/

test('no page, example or message suggests a command that can download a package named holdfast', () => {
  const below = (directory: string) =>
    readdirSync(join(root, directory), { recursive: true, encoding: 'utf8' }).map((path) => join(directory, path))
  const found = [...readdirSync(root), ...['docs', 'examples', 'src', 'lab'].flatMap(below)]
    .filter((path) => statSync(join(root, path)).isFile())
    .filter((path) => MAY_DOWNLOAD.test(readFileSync(join(root, path), 'utf8')))
  assert.deepEqual(found, [], `write "npx --no-install holdfast" in ${found.join(', ')}`)
})

test('control: the pattern tells the forms apart', () => {
  for (const runner of ['npx', 'npx -y', 'npm exec --', 'pnpm dlx']) assert.match(`${runner} holdfast ls`, MAY_DOWNLOAD)
  assert.doesNotMatch('npx --no-install holdfast ls', MAY_DOWNLOAD)
})
