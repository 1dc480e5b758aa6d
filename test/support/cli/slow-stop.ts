/** A program that needs time to stop, for commands whose shell exits at once. */
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type CliFixture, eventually } from './fixture.js'

/** It logs each signal, and ends once it has had one and the file `finish` exists. */
const SCRIPT = `got=
for name in TERM INT HUP QUIT; do trap "echo $name >> log; got=1" $name; done
echo pid $$
echo started >> log
until [ "$got" ] && [ -e finish ]; do sleep "\${POLL_SECONDS:-0.1}"; done 2>/dev/null
echo cleaned up >> log
`

/** The command line `sh slow && …`. Its shell dies of TERM. */
export const SLOW_THEN_MORE = 'sh slow && echo more >> log'
export const KEEPING = /keeping the lease until these processes have stopped: .*/

export function slowProgram(cli: CliFixture) {
  const path = (name: string) => join(cli.directory, name)
  writeFileSync(path('slow'), SCRIPT)
  const log = () => (existsSync(path('log')) ? readFileSync(path('log'), 'utf8').trim().split('\n') : [])
  const count = (line: string) => log().filter((each) => each === line).length
  return {
    log,
    count,
    logged: (line: string, times = 1, withinMs?: number) =>
      eventually(`the log has "${line}" ${times} times`, () => count(line) >= times, withinMs),
    finish: () => writeFileSync(path('finish'), ''),
  }
}
