import type { What } from '../../simulation/index.js'
import { bar, type Lane, line, numbered, type Scale, span, titled } from './picture-parts.js'
import { type Replay, type Trouble, troublesOf } from './replay.js'

const SERVER_LANE_HEIGHT = 26
const SERVER_Y = 15

export function serverLane(replay: Replay, who: string, x: Scale): Lane {
  const troubles = troublesOf(replay).filter((each) => each.who === who)
  const svg = troubles.map((trouble) => {
    const { kind } = trouble.what
    if (kind !== 'crash' && kind !== 'hang') return drawEvent(trouble, x)
    const shape = bar(kind === 'crash' ? 'down' : 'paused', x, trouble.from, trouble.until, SERVER_Y - 6, 12)
    return titled(
      shape + numbered(trouble, x, SERVER_Y - 7),
      `${who}: ${kind === 'crash' ? 'down' : 'hung'}, ${span(trouble)}`,
    )
  })
  return { height: SERVER_LANE_HEIGHT, svg: [line(who, SERVER_Y), ...svg].join('\n') }
}

/** Draws the revocations. The lane is omitted if there are none. */
export function operatorLane(replay: Replay, x: Scale): Lane {
  const troubles = troublesOf(replay).filter(({ what }) => what.kind === 'revoke')
  if (troubles.length === 0) return { height: 0, svg: '' }
  return { height: SERVER_LANE_HEIGHT, svg: [line('operator', SERVER_Y), ...troubles.map((each) => drawEvent(each, x))].join('\n') }
}

const EVENTS: Partial<Record<What['kind'], string>> = {
  revoke: 'revokes the lease',
  jump: 'has a forward clock jump',
  forget: 'fails over to an empty replica',
}

function drawEvent(trouble: Trouble, x: Scale): string {
  const { what, from, who } = trouble
  const text = what.kind === 'revoke' && what.force ? 'force-releases the key' : EVENTS[what.kind]
  const shape = `<path class="event" d="M${x(from)} ${SERVER_Y - 6}l5 6l-5 6l-5 -6z"/>`
  return titled(shape + numbered(trouble, x, SERVER_Y - 7), `${who} ${text} at ${Math.round(from)} ms`)
}
