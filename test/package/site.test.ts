/** Builds the documentation site from a copy of the pages, serves it under a base path, and uses it in Chromium. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import {
  appendFileSync,
  cpSync,
  existsSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { createInterface } from 'node:readline'
import { after, before, describe, test } from 'node:test'
import { launchBrowser } from '../support/host/browser.js'
import { ROOT, run } from '../support/host/packaging.js'
import { IS_SAMPLE } from '../support/host/sample.js'
import { anchors } from '../support/repository/markdown.js'

const BASE = '/some/base/'
const SCRIPT = 'tools/site/site.mjs'
const MODULES = join(ROOT, 'tools/site/node_modules')
assert.ok(existsSync(MODULES), `${MODULES} is missing. Run: npm ci --ignore-scripts --prefix tools/site`)

const directory = mkdtempSync(join(tmpdir(), 'holdfast-site-'))
after(() => rmSync(directory, { recursive: true, force: true }))

/** Copies what the site is built from, and appends text to some of its files. */
function copyProject(name: string, additions: Record<string, string>): string {
  const project = join(directory, name)
  const filter = (path: string) => !['node_modules', 'dist'].includes(basename(path))
  const pages = [...readdirSync(ROOT).filter((path) => path.endsWith('.md')), 'src/core/README.md']
  for (const path of [...pages, 'LICENSE', 'package.json', 'docs', 'examples', 'results', 'tools/site']) {
    cpSync(join(ROOT, path), join(project, path), { recursive: true, filter })
  }
  symlinkSync(MODULES, join(project, 'tools/site/node_modules'), 'junction')
  for (const [path, text] of Object.entries(additions)) appendFileSync(join(project, path), `\n${text}\n`)
  return project
}

const filesBelow = (path: string, extension: string) =>
  readdirSync(path, { recursive: true, encoding: 'utf8' })
    .filter((file) => file.endsWith(extension))
    .map((file) => file.replaceAll('\\', '/'))

const manual = filesBelow(join(ROOT, 'docs'), '.md').filter((path) => !path.startsWith('internals/'))

test('planted dead links and an omitted page fail the build, and nothing else does', async () => {
  const project = copyProject('broken', {
    'docs/guides/locks.md': '[a](gone.md) [b](fencing.md#gone) [c](../../examples/gone.ts) ![d](../images/gone.svg)',
    'docs/guides/forgotten.md': '# Forgotten',
  })
  await assert.rejects(run(process.execPath, [SCRIPT, '--build-only'], project), ({ message }) => {
    for (const href of ['gone.md', 'fencing.md#gone', '../../examples/gone.ts', '../images/gone.svg']) {
      assert.ok(message.includes(`docs/guides/locks.md: dead link to ${href}:`), message)
    }
    assert.equal(message.match(/dead link to|is not listed/g).length, 5, message)
    return message.includes('docs/guides/forgotten.md is not listed in docs/README.md')
  })
})

describe('the site', { skip: IS_SAMPLE && 'the slow tier builds the whole site' }, () => {
  const BRACES = 'Text with {{ 1 + 1 }} and `${{ github.ref }}` and {braces}'
  const project = copyProject('whole', { 'docs/guides/locks.md': BRACES })
  const output = join(project, 'tools/site/dist/site')
  let server: ReturnType<typeof spawn>
  let browser: Awaited<ReturnType<typeof launchBrowser>>
  let site: string

  before(async () => {
    const args = [SCRIPT, '--base', BASE, '--port', '0']
    server = spawn(process.execPath, args, { cwd: project, stdio: ['ignore', 'pipe', 'inherit'] })
    for await (const line of createInterface(server.stdout)) {
      site = /^Open (http:\/\/127\.0\.0\.1:\S+)/.exec(line)?.[1]
      if (site) break
    }
    assert.ok(site, 'the build failed')
    browser = await launchBrowser()
  })
  after(async () => {
    await browser?.close()
    if (server.kill()) await once(server, 'exit')
  })

  /** Opens a page. `problems` collects script errors, failed requests and blocked requests outside the site. */
  async function open(t, path: string, options = {}) {
    const page = await browser.newPage(options)
    t.after(() => page.close())
    const problems: string[] = []
    await page.route(
      ({ href }) => !href.startsWith(site),
      (route) => problems.push(`outside the site: ${route.request().url()}`) && route.abort(),
    )
    page.on('pageerror', (error) => problems.push(String(error)))
    page.on('response', (response) => response.status() >= 400 && problems.push(`failed: ${response.url()}`))
    await page.goto(site + path)
    await page.waitForFunction(() => document.querySelector('#app').__vue_app__)
    return { page, problems }
  }

  test('has the anchors that GitHub gives the headings', () => {
    for (const path of manual) {
      const html = readFileSync(join(output, 'docs', path.replace(/md$/, 'html')), 'utf8')
      const ids = [...html.matchAll(/<h\d id="([^"]*)"/g)].map(([, id]) => id)
      assert.deepEqual(ids, [...anchors(readFileSync(join(ROOT, 'docs', path), 'utf8'))], path)
    }
  })

  test('refers only to its own files, apart from links for the reader to follow', () => {
    const pages = filesBelow(output, '.html')
    assert.ok(pages.includes('CHANGELOG.html') && pages.includes('examples/crontab.html'))
    for (const path of pages) {
      const html = readFileSync(join(output, path), 'utf8')
      for (const [, tag, address] of html.matchAll(/<(\w+)(?: [^<>]*?)? (?:href|src)="([^"]*)"/g)) {
        const { href, protocol } = new URL(address, site + path)
        if (protocol === 'data:' || (tag === 'a' && /^[a-z]+:/.test(address))) continue
        const file = href.slice(site.length).replace(/#.*/, '')
        assert.ok(href.startsWith(site) && existsSync(join(output, file)), `${path} refers to ${address}`)
      }
    }
  })

  test('leads from the home page to every page of the manual', async (t) => {
    const { page, problems } = await open(t, '')
    await page.click('.VPHero a:text-is("How it works")')
    await page.waitForSelector('h1#how-it-works')
    const listed = await page.$$eval('.VPSidebar a', (links) => links.map(({ href }) => href))
    const expected = manual.filter((path) => path !== 'README.md')
    assert.deepEqual(listed.sort(), expected.map((path) => `${site}docs/${path.replace(/md$/, 'html')}`).sort())
    const shown = await page.locator('.VPSidebar .item:visible').count()
    assert.ok(shown > 20 && shown <= 35, `${shown} entries of the sidebar are open`)
    assert.deepEqual(problems, [])
  })

  test('fits its pictures and tables on a phone', async (t) => {
    for (const path of ['', 'docs/how-it-works.html', 'docs/stores/README.html']) {
      const { page, problems } = await open(t, path, { viewport: { width: 375, height: 700 } })
      await page.$$eval('img', (images) => Promise.all(images.map((image) => image.decode())))
      assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 375, path)
      assert.deepEqual(problems, [])
    }
  })

  test('hides no part of an example on a phone', async (t) => {
    const { page } = await open(t, 'docs/api/fencing.html', { viewport: { width: 375, height: 700 } })
    const hidden = await page.$$eval('html, pre', (all) => all.map((each) => each.scrollWidth - each.clientWidth))
    assert.ok(hidden.length > 20)
    assert.equal(Math.max(...hidden), 0)
  })

  test('shows braces as text', async (t) => {
    const { page } = await open(t, 'docs/guides/locks.html')
    assert.equal(await page.locator('.vp-doc p').last().textContent(), BRACES.replaceAll('`', ''))
  })

  test('fits 80 columns of code on a laptop', async (t) => {
    for (const path of ['', 'docs/guides/production.html', 'docs/api/cron.html']) {
      const { page } = await open(t, path, { viewport: { width: 1280, height: 720 } })
      const lines = await page.$eval(':is(.language-js, .language-ts) code', (code) =>
        [80, 120].map((columns) => {
          code.innerHTML = `<span>${'x'.repeat(columns)}</span>`
          return code.firstChild.getClientRects().length
        }),
      )
      assert.deepEqual(lines, [1, 2], path)
    }
  })

  for (const [query, expected, words = query] of [
    ['lockDelayMs', 'docs/api/holdfast.html#lockdelayms-leasesoptions', 'How long the key stays locked'],
    ['redis down', 'docs/guides/ttl-and-shutdown.html#store-outages', 'database is down'],
    ['existing pool', 'docs/stores/postgres.html#use-an-existing-pool'],
    ['unit test', 'docs/guides/testing.html'],
    ['grace period', 'docs/stores/README.html#restart-grace-period'],
    ['ERR_LEASE_NOT_READY', 'docs/reference/errors.html#err_lease_not_ready'],
    ['HOLDFAST_LONG_TTL', 'docs/reference/errors.html#holdfast_long_ttl'],
    ['graceful shutdown', 'docs/guides/ttl-and-shutdown.html#graceful-shutdown'],
    ['PgBouncer', 'docs/stores/postgres.html'],
    ['mutex', 'docs/guides/locks.html'],
    ['try lock', 'docs/guides/locks.html#a-mutex-across-processes'],
    ['Drift detected', 'docs/guides/orms.html#prisma'],
    ['timeout', 'docs/guides/locks.html'],
    ['NestJS', 'docs/guides/nestjs.html'],
  ]) {
    test(`finds ${expected} among the first three results for "${query}"`, async (t) => {
      const { page, problems } = await open(t, '')
      await page.click('#local-search button')
      await page.fill('#localsearch-input', query)
      await page.waitForSelector('a.result')
      const results = await page.$$eval('a.result', (links) => links.map(({ href }) => href))
      const rank = results.findIndex((href) => href.startsWith(site + expected))
      assert.ok(rank >= 0 && rank < 3, results.join('\n'))
      await page.locator('a.result').nth(rank).click()
      await page.locator('.VPDoc').getByText(words).first().waitFor()
      assert.equal(page.url(), results[rank])
      assert.deepEqual(problems, [])
    })
  }

  test('control: a request outside the site is noticed', async (t) => {
    const { page, problems } = await open(t, '')
    const url = new URL('/font.woff2', site).href
    await page.evaluate((url) => fetch(url).catch(() => {}), url)
    assert.deepEqual(problems, [`outside the site: ${url}`])
  })
})
