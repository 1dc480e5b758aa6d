/** Installs the missing servers and tools for `npm run test:all`, and prints the commands that it cannot run itself. */
import { spawn } from 'node:child_process'
import { describeSteps, type InstallStep, pendingStepLists, pendingSteps } from './test/prerequisites.js'

async function install(steps: readonly InstallStep[]): Promise<void> {
  for (const { command, obstacle } of steps) {
    if (obstacle) continue
    console.log(`+ ${command.join(' ')}`)
    const [program, ...args] = command
    const env = { ...process.env, DEBIAN_FRONTEND: 'noninteractive' }
    const child = spawn(program, args, { env, stdio: ['ignore', 'ignore', 'inherit'] })
    await new Promise((resolve) => child.on('close', resolve).on('error', resolve))
  }
}

await Promise.all(pendingStepLists().map(install))

const remaining = pendingSteps()
if (remaining.length > 0) {
  console.error(`Some servers or tools are still missing. Install them with:\n${describeSteps(remaining)}`)
  process.exit(1)
}
console.log('All servers and tools for the tests are installed.')
