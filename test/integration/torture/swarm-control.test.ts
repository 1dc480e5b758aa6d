/** The swarm must find a broken library. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { remove, temporaryDirectory } from '../../../lab/torture/servers/process.js'
import { ROOT, sample } from '../../support/torture/swarm.js'

test('control: a library whose processes do not exclude each other fails', async (t) => {
  const library = temporaryDirectory('library')
  t.after(() => remove(library))
  const built = (name: string) => JSON.stringify(new URL(`dist/bundle/lib/${name}.js`, ROOT).href)
  const entry = { default: './broken.mjs' }
  const exports = { '.': entry, './connect': entry, './cron': entry }
  writeFileSync(join(library, 'package.json'), JSON.stringify({ exports }))
  writeFileSync(
    join(library, 'broken.mjs'),
    `import { connect as open } from ${built('connect')}
    export { LeaseError } from ${built('index')}
    export { schedule } from ${built('cron')}
    export const connect = (urls, options) => open(urls, { ...options, namespace: options.label })`,
  )
  const { verdict, violations, report } = await sample(t, 'redis', 356, library)
  assert.equal(verdict, 'fail', report)
  assert.match(violations.join('\n'), /^exclusion .* both held/m)
  assert.match(report, /^ {2}workloads: .*^ {2}repeat: npm run soak/ms)
})
