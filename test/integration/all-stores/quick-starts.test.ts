/** Follows each quick start on a server that has just started. */
import { describe, test } from 'node:test'
import { codeBlocks } from '../../support/repository/markdown.js'
import { follow, NPX, section } from '../../support/repository/walkthrough.js'
import { postgresServer } from '../../support/servers/postgres.js'
import { redisServer } from '../../support/servers/redis.js'

const stepsOf = (page, port) =>
  section(page, '# Quick start', '## The functions').replaceAll(/localhost:\d+/g, `127.0.0.1:${port}`)

/** The job calls `check()`, which gives `warns`. */
const lockAndJob = (warns?) => [
  { command: 'node lock.mjs', prints: /^started with fencing token \d+\nfinished$/m },
  { command: 'node job.mjs', schedules: 'report', prints: /^report for \d{4}-/m, warns },
  { command: `${NPX} history report`, prints: /succeeded/ },
  { command: `${NPX} dashboard`, serves: />report</ },
]

describe('the quick start works from top to bottom', { concurrency: true }, () => {
  test('on PostgreSQL, with the role that it creates', async (t) => {
    const server = await postgresServer()
    t.after(() => server.end())
    const text = stepsOf('docs/quick-start-postgres.md', server.port)
    const { code } = codeBlocks('', text).find(({ language }) => language === 'sql')
    for (const statement of code.trim().split('\n')) await server.sql(statement)
    const url = `postgres://app:secret@127.0.0.1:${server.port}/shop?locks=table`
    await follow(t, text, url, [
      { command: `export HOLDFAST_STORE='${url}'` },
      { command: 'node check.mjs', prints: /^ready$/m },
      ...lockAndJob(),
    ])
  })

  test('on Redis, through the grace period', async (t) => {
    const server = await redisServer()
    t.after(() => server.end())
    const url = `redis://127.0.0.1:${server.port}`
    await follow(t, stepsOf('docs/quick-start-redis.md', server.port), url, [
      { command: `export HOLDFAST_STORE='${url}'` },
      { command: 'node check.mjs', prints: /^ready in \d+ s$/m, warns: /HOLDFAST_RESTART_GRACE.*trust-restart=yes/ },
      { command: `export HOLDFAST_STORE='${url}?trust-restart=yes'` },
      ...lockAndJob(/HOLDFAST_CHECK.*two holders/),
    ])
  })
})
