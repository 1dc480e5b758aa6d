/** Simulates a remote host with a network namespace, connected by a veth pair that a test can disconnect. */
import { spawnSync } from 'node:child_process'

let hostCount = 0

const run = (command: string): boolean => {
  const [name = '', ...args] = command.split(' ')
  return spawnSync(name, args).status === 0
}

export interface FarHost {
  /** The address at which the simulated host reaches this one. */
  readonly address: string
  /** The command prefix that runs a program on the simulated host. */
  readonly through: readonly string[]
  /** Takes the link down, which drops all packets without closing any connection. */
  disconnect(): void
  end(): void
}

/** Creates the host. Returns `null` if this process lacks the privileges to create a network namespace. */
export function farHost(): FarHost | null {
  const number = process.pid * 8 + hostCount++
  const [name, near, far] = [`holdfast-${number}`, `hf${number}a`, `hf${number}b`]
  const net = `10.${200 + (number % 50)}.${Math.floor(number / 50) % 250}`
  const end = () => {
    run(`ip netns del ${name}`)
    run(`ip link del ${near}`)
  }
  const isCreated = [
    `ip netns add ${name}`,
    `ip link add ${near} type veth peer name ${far} netns ${name}`,
    `ip addr add ${net}.1/24 dev ${near}`,
    `ip link set ${near} up`,
    `ip -n ${name} addr add ${net}.2/24 dev ${far}`,
    `ip -n ${name} link set ${far} up`,
    `ip -n ${name} link set lo up`,
  ].every(run)
  if (!isCreated) {
    end()
    return null
  }
  return {
    address: `${net}.1`,
    through: ['ip', 'netns', 'exec', name],
    disconnect: () => void run(`ip -n ${name} link set ${far} down`),
    end,
  }
}
