import { Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Contestant } from '../contestants/contestant.js'
import { hostNow } from '../support/host-clock.js'
import { type Acquisition, type Contention, contend } from './contend.js'

export interface CountedTurns {
  readonly acquisitions: readonly Acquisition[]
  readonly requests: number
  readonly cpuUs: number
}

/** Counts the writes to all sockets until the returned function is called. A driver sends a request in one write. */
function countWrites(): () => number {
  const { _write, _writev } = Socket.prototype
  let count = 0
  const counting = (write: unknown) =>
    function (this: Socket, ...args: unknown[]) {
      count++
      Reflect.apply(write as () => void, this, args)
    }
  Object.assign(Socket.prototype, { _write: counting(_write), _writev: counting(_writev) })
  return () => {
    Object.assign(Socket.prototype, { _write, _writev })
    return count
  }
}

/** Like `contend`, and also measures what the process spends between `from` and `until`. */
export async function countTurns(
  contestant: Contestant,
  { from, ...contention }: Contention & { readonly from: number },
): Promise<CountedTurns> {
  async function measure() {
    await sleep(Math.max(from - hostNow(), 0))
    const [stop, cpu] = [countWrites(), process.cpuUsage()]
    await sleep(Math.max(contention.until - hostNow(), 0))
    const { user, system } = process.cpuUsage(cpu)
    return { requests: stop(), cpuUs: user + system }
  }
  const [acquisitions, cost] = await Promise.all([contend(contestant, contention), measure()])
  return { acquisitions, ...cost }
}
