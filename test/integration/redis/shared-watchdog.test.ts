import { after, describe } from 'node:test'
import { isolatedTest } from '../../support/cli/fixture.js'
import { assertAllSucceed, assertExclusion, FAULTS } from '../../support/cli/many-commands.js'
import { establishedRedis } from '../../support/servers/redis.js'

const server = await establishedRedis()
after(() => server.end())
const store = `redis://127.0.0.1:${server.port}`

describe('12 commands with one watchdog', { concurrency: 4 }, () => {
  isolatedTest('all succeed', (cli) => assertAllSucceed(cli, store, 12, 2))
  for (const fault of Object.keys(FAULTS))
    isolatedTest(`each is dead before its key is free if ${fault}`, (cli) => assertExclusion(cli, store, 12, fault))
})
