/** Follows the quick start on PostgreSQL and Redis servers that have just started. */
import { describe, test } from 'node:test'
import { codeBlocks } from '../../support/repository/markdown.js'
import { follow, quickStartFor, quickStartSteps } from '../../support/repository/walkthrough.js'
import { postgresServer } from '../../support/servers/postgres.js'
import { redisServer } from '../../support/servers/redis.js'

const pageFor = (server, port) => quickStartFor(server).replaceAll(/localhost:\d+/g, `127.0.0.1:${port}`)

describe('the quick start works from top to bottom', { concurrency: true }, () => {
  test('on PostgreSQL, with the role that it creates', async (t) => {
    const server = await postgresServer()
    t.after(() => server.end())
    const text = pageFor('PostgreSQL', server.port)
    const { code } = codeBlocks('', text).find(({ language }) => language === 'sql')
    for (const statement of code.trim().split('\n')) await server.sql(statement)
    const url = `postgres://app:secret@127.0.0.1:${server.port}/shop`
    await follow(t, text, url, [
      { command: `export HOLDFAST_STORE='${url}'` },
      { command: 'node check.mjs', prints: /^ready$/m },
      ...quickStartSteps(),
    ])
  })

  test('on Redis, through the grace period', async (t) => {
    const server = await redisServer()
    t.after(() => server.end())
    const url = `redis://127.0.0.1:${server.port}`
    await follow(t, pageFor('Redis', server.port), url, [
      { command: `export HOLDFAST_STORE='${url}'` },
      { command: 'node check.mjs', prints: /^ready in \d+ s$/m, warns: /HOLDFAST_RESTART_GRACE.*trust-restart=yes/ },
      { command: `export HOLDFAST_STORE='${url}?trust-restart=yes'` },
      ...quickStartSteps(/HOLDFAST_CHECK.*two holders/),
    ])
  })
})
