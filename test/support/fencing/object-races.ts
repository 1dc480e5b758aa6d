/** Two processes race to create the same objects. This file is also the program that they run. */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { fileURLToPath } from 'node:url'
import { s3Objects } from '../../../src/fencing/index.js'
import { type S3Server, s3Client } from '../servers/s3.js'

const SELF = fileURLToPath(import.meta.url)
/** The number of objects that each process writes concurrently. */
const BATCH_SIZE = 10

export interface Races {
  /** The number of wins for each process. */
  readonly wins: readonly number[]
  /** The number of races with no winner or two winners. */
  readonly wrong: number
}

export async function races(server: S3Server, count: number): Promise<Races> {
  const children = ['a', 'b'].map((name) => fork(SELF, [server.url, name]))
  try {
    await Promise.all(children.map((child) => once(child, 'message')))
    const wins = [0, 0]
    let wrong = 0
    for (let first = 0; first < count; first += BATCH_SIZE) {
      const results = children.map((child) => once(child, 'message') as Promise<[boolean[]]>)
      for (const child of children) child.send(first)
      const [[a], [b]] = (await Promise.all(results)) as [[boolean[]], [boolean[]]]
      for (const [index, won] of a.entries()) {
        wins[won ? 0 : 1] = (wins[won ? 0 : 1] ?? 0) + 1
        if (won === b[index]) wrong++
      }
    }
    return { wins, wrong }
  } finally {
    for (const child of children) child.kill('SIGKILL')
  }
}

if (process.argv[1] === SELF) {
  const [url = '', name = ''] = process.argv.slice(2)
  const objects = s3Objects(s3Client(url), 'races')
  process.on('message', async (first: number) => {
    const all = Array.from({ length: BATCH_SIZE }, (_, index) => objects.put(`${first + index}`, name, null))
    process.send?.(await Promise.all(all))
  })
  process.on('disconnect', () => process.exit())
  process.send?.('ready')
}
