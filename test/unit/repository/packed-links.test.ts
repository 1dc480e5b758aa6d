/** A reader of the installed package has only the files that package.json lists. */
import assert from 'node:assert/strict'
import { readdirSync, readFileSync } from 'node:fs'
import { join, posix } from 'node:path'
import { test } from 'node:test'
import { manifest, ROOT } from '../../support/host/packaging.js'
import { links } from '../../support/repository/markdown.js'

/** npm adds the first three by itself. The patterns with wildcards concern only `dist/`. */
const entries: string[] = ['README.md', 'LICENSE', 'package.json', ...manifest.files]

function isPacked(path: string): boolean {
  const last = entries.findLast((entry) => `${path}/`.startsWith(`${entry.replace(/^!|\/$/g, '')}/`))
  return last !== undefined && !last.startsWith('!')
}

const deadLinks = (page: string, text: string): string[] =>
  links(text)
    .filter((link) => !/^(?:[a-z]+:|#)/.test(link))
    .filter((link) => !isPacked(posix.join(posix.dirname(page), link.replace(/#.*/, ''))))
    .map((link) => `${page}: ${link}`)

test('the pages in the tarball link only to files in the tarball', () => {
  const below = (directory: string) =>
    readdirSync(join(ROOT, directory), { recursive: true, encoding: 'utf8' }).map((path) =>
      posix.join(directory, path.replaceAll('\\', '/')),
    )
  const pages = [...readdirSync(ROOT), ...['docs', 'examples', 'results'].flatMap(below)].filter(
    (path) => path.endsWith('.md') && isPacked(path),
  )
  assert.ok(pages.includes('README.md') && pages.includes('docs/guides/locks.md'))
  const dead = pages.flatMap((page) => deadLinks(page, readFileSync(join(ROOT, page), 'utf8')))
  assert.deepEqual(dead, [], `write the path as code instead of linking to it:\n${dead.join('\n')}`)
})

test('control: links to the pages for contributors are found', () => {
  const text = '[a](internals/jobs.md#skips) [b](../CONTRIBUTING.md) [c](guides/locks.md) [d](../README.md) [e](#f)'
  assert.deepEqual(deadLinks('docs/a.md', text), [
    'docs/a.md: internals/jobs.md#skips',
    'docs/a.md: ../CONTRIBUTING.md',
  ])
})
