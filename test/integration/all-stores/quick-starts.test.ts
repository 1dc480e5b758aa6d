/** Follows the README on PostgreSQL and Redis servers that have just started. */
import { describe, test } from 'node:test'
import { example } from '../../support/repository/manual.js'
import { followReadme } from '../../support/repository/walkthrough.js'
import { postgresServer } from '../../support/servers/postgres.js'
import { redisServer } from '../../support/servers/redis.js'

describe("the README's lock and job work", { concurrency: true }, () => {
  test('on PostgreSQL, with the role that the walkthrough creates', async (t) => {
    const server = await postgresServer()
    t.after(() => server.end())
    const statements = example('guides/production', 'Run the service', 'sql').trim().split('\n')
    for (const statement of statements) await server.sql(statement)
    await followReadme(t, `postgres://app:secret@127.0.0.1:${server.port}/shop`)
  })

  test('on Redis, through the grace period', async (t) => {
    const server = await redisServer()
    t.after(() => server.end())
    await followReadme(t, `redis://127.0.0.1:${server.port}`, /HOLDFAST_RESTART_GRACE.*trust-restart=yes/)
  })
})
