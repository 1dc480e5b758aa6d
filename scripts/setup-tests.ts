/** Installs the missing servers and tools for `npm run test:all`, and prints the commands that it cannot run itself. */
import { spawnSync } from 'node:child_process'
import { describeSteps, pendingSteps } from './test/prerequisites.js'

for (const { command, obstacle } of pendingSteps()) {
  if (obstacle) continue
  console.log(`+ ${command.join(' ')}`)
  const [program, ...args] = command
  const env = { ...process.env, DEBIAN_FRONTEND: 'noninteractive' }
  spawnSync(program, args, { env, stdio: ['ignore', 'ignore', 'inherit'] })
}

const remaining = pendingSteps()
if (remaining.length > 0) {
  console.error(`Some servers or tools are still missing. Install them with:\n${describeSteps(remaining)}`)
  process.exit(1)
}
console.log('All servers and tools for the tests are installed.')
