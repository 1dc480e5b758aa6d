/** Draws the timeline columns that show the state of each client and server. */
import { clientsOf, type Replay, serversOf, troublesOf } from './replay.js'
import type { Lanes } from './timeline.js'

export const LEGEND = '┃ holds the key, │ running, ╏ ╎ the same while paused or hung, · down or killed.'

export function lanesOf(replay: Replay): Lanes {
  const troubles = troublesOf(replay)
  const [clients, servers] = [clientsOf(replay), serversOf(replay)]
  const symbolFor = (who: string, ms: number): string => {
    const now = troubles.filter((each) => each.who === who && each.from <= ms && ms < each.until)
    const is = (...kinds: string[]) => now.some(({ what }) => kinds.includes(what.kind))
    if (is('kill', 'crash')) return '·'
    const isStopped = is('pause', 'sleep', 'hang')
    const isHolder = replay.holds.some((hold) => hold.who === who && hold.from <= ms && ms < hold.until)
    return isHolder ? (isStopped ? '╏' : '┃') : isStopped ? '╎' : '│'
  }
  const row = (symbol: (who: string) => string) =>
    [clients, servers].map((group) => group.map(symbol).join(' ')).join('   ')
  return { head: row((who) => who.replace('server ', '')), at: (ms) => row((who) => symbolFor(who, ms)) }
}
