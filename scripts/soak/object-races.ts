import { races } from '../../test/support/fencing/object-races.js'
import { s3Server } from '../../test/support/servers/s3.js'

export const summary = 'two processes race to write an object, by If-None-Match; one may win: [1000]'

export async function run([count = '1000']: readonly string[]): Promise<void> {
  const server = await s3Server()
  try {
    const { wins, wrong } = await races(server, Number(count))
    const { conflicts, failed } = server.counts
    console.log(
      `${count} objects: won ${wins.join(' and ')} times, ${wrong} without one winner; ${failed} answers 412, ${conflicts} answers 409`,
    )
    if (wrong > 0) throw new Error('there must be one winner each')
  } finally {
    await server.end()
  }
}
