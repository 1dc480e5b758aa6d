/** Runs the release command in small repositories, whose checks are replaced by scripts that end at once. */
import assert from 'node:assert/strict'
import { execFileSync, spawnSync } from 'node:child_process'
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { mayNameVersion, setVersion } from '../../scripts/release/set-version.js'
import { manifest, ROOT, writeFiles } from '../support/host/packaging.js'

const directory = mkdtempSync(join(tmpdir(), 'holdfast-release-'))
after(() => rmSync(directory, { recursive: true, force: true }))

const json = (value) => `${JSON.stringify(value, null, 2)}\n`
const scripts = {
  'docs:api': 'echo "$npm_package_version" > docs/api/new.md && rm -f docs/api/old.md',
  test: 'echo quick checks',
  'test:all': 'echo all checks && eval "$DURING_CHECKS"',
}
const PAST = 'Measured with holdfast 0.9.0. Releases up to 0.9.0 differ.\n'
const filesOf = (version, heading) => ({
  'package.json': json({ name: 'holdfast', version, scripts }),
  'package-lock.json': json({ version, packages: { '': { version }, 'node_modules/a': { version: '0.9.0' } } }),
  'src/util/package-version.ts': `export const PACKAGE_VERSION = '${version}'\n`,
  'CHANGELOG.md': `# Changelog\n\n## ${heading}\n\n- New.\n\n## 0.9.0 (2020-01-01)\n`,
  'README.md': `npm install holdfast-${version}.tgz\n${PAST}`,
  'docs/guides/a.md': `npm install /path/to/holdfast-${version}.tgz\n${PAST}`,
  'examples/Dockerfile': `COPY holdfast-${version}.tgz .\n`,
})

function repository() {
  const cwd = writeFiles(mkdtempSync(join(directory, 'repository-')), {
    ...filesOf('0.9.0', 'Unreleased'),
    'docs/api/old.md': '',
    '.gitignore': '*.tgz\n',
  })
  const env = { ...process.env, GIT_CONFIG_GLOBAL: '/dev/null', npm_config_update_notifier: 'false' }
  const git = (...args) =>
    execFileSync('git', ['-c', 'user.name=a', '-c', 'user.email=a@example.com', ...args], { cwd, env, stdio: 'pipe' })
      .toString()
      .trim()
  const commit = () => [git('add', '--all'), git('commit', '--message', 'Change')]
  const release = (args, DURING_CHECKS = '') =>
    spawnSync(process.execPath, [join(ROOT, 'dist/scripts/release.js'), ...args], {
      cwd,
      env: { ...env, DURING_CHECKS },
      encoding: 'utf8',
    })
  const refuses = (args, reason) => {
    const before = git('diff')
    const { status, stdout, stderr } = release(args)
    assert.match(stderr, reason)
    assert.deepEqual([status, stdout, git('diff')], [1, '', before])
  }
  git('init')
  commit()
  return { cwd, git, commit, release, refuses, read: (path) => readFileSync(join(cwd, path), 'utf8') }
}

test('a release can be repeated after a failure, after an interruption and after its commit', () => {
  const { cwd, git, commit, release, refuses, read } = repository()
  const tarball = join(cwd, 'holdfast-0.10.0.tgz')
  const began = new Date().toISOString().slice(0, 10)
  writeFiles(cwd, { 'holdfast-0.10.0.tgz': 'stale' })
  const failed = release(['0.10.0'], 'exit 1')
  assert.match(failed.stderr, /"npm run test:all" failed/)
  assert.deepEqual([failed.status, existsSync(tarball)], [1, false])

  // An earlier day's run was killed while it wrote the files.
  writeFiles(cwd, { 'CHANGELOG.md': filesOf('', '0.10.0 (2020-02-02)')['CHANGELOG.md'] })
  git('restore', 'README.md')
  const { status, stdout, stderr } = release(['0.10.0'])
  assert.equal(status, 0, stderr)
  assert.match(stdout, /^all checks$.*git tag v0\.10\.0/ms)
  assert.doesNotMatch(stdout, /Only the quick tests/)
  const [, date] = /## 0\.10\.0 \((.*)\)/.exec(read('CHANGELOG.md'))
  assert.ok(date >= began, date)
  for (const [path, text] of Object.entries(filesOf('0.10.0', `0.10.0 (${date})`))) assert.equal(read(path), text)
  assert.equal(execFileSync('tar', ['xzOf', tarball, 'package/docs/api/new.md'], { encoding: 'utf8' }), '0.10.0\n')
  assert.deepEqual([git('rev-list', '--count', 'HEAD'), git('tag')], ['1', ''])

  commit()
  assert.match(release(['0.10.0', '--quick']).stdout, /^quick checks$.*is ready.*Only the quick tests ran/ms)
  refuses(['0.11.0'], /does not begin with a section "Unreleased"/)
  git('tag', 'v0.10.0')
  refuses(['0.10.0'], /already been released/)
})

test('a wrong argument changes nothing', () => {
  const { refuses } = repository()
  refuses([], /Usage/)
  refuses(['1.0.0', '2.0.0'], /Usage/)
  refuses(['1.0.0', '--quik'], /--quik/)
  for (const version of ['v1.0.0', '1.0', '1.00.0']) refuses([version], /is not a version/)
  refuses(['0.8.10'], /lower than 0\.9\.0/)
  refuses(['0.9.0'], /already been released/)
})

test('uncommitted work is refused and kept, even if it is made during the checks', () => {
  const { cwd, commit, release, refuses, read } = repository()
  writeFiles(cwd, { 'docs/new page.md': '', 'docs/api/old.md': 'edited', 'README.md': 'edited' })
  refuses(['1.0.0'], /uncommitted changes.*README\.md.*docs\/api\/old\.md.*docs\/new page\.md/s)
  commit()
  assert.match(release(['1.0.0'], 'echo mine >> docs/guides/a.md').stderr, /first\.\n M docs\/guides\/a\.md\n$/)
  assert.ok(!existsSync(join(cwd, 'holdfast-1.0.0.tgz')))
  assert.match(read('docs/guides/a.md'), /mine\n$/)
})

test('in this repository, a release changes only the version', () => {
  for (const path of ['package.json', 'package-lock.json', 'src/util/package-version.ts', 'docs/installation.md']) {
    const text = readFileSync(join(ROOT, path), 'utf8')
    const changed = setVersion(path, text, { version: '999.0.0', date: '' })
    assert.ok(mayNameVersion(path) && changed.includes('999.0.0'), path)
    assert.equal(changed.replaceAll('999.0.0', manifest.version), text, path)
  }
})
