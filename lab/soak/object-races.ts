import { races } from '../../test/support/fencing/object-races.js'
import { s3Server } from '../../test/support/servers/s3.js'

export const summary = 'two processes race to create objects with If-None-Match: [COUNT, 1000]'

export async function run([count = '1000']: readonly string[]): Promise<void> {
  const server = await s3Server()
  try {
    const { wins, wrong } = await races(server, Number(count))
    const { conflicts, failed } = server.counts
    console.log(
      `${count} objects; wins: ${wins.join(' and ')}; races without exactly one winner: ${wrong}; status 412: ` +
        `${failed}; status 409: ${conflicts}`,
    )
    if (wrong > 0) throw new Error('every race must have exactly one winner')
  } finally {
    await server.end()
  }
}
