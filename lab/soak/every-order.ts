import { everyOrder, type Scope } from '../simulation/index.js'

export const summary = 'explore all interleavings of two processes on three members [depth: 9] [depth with faults: 6]'

export async function run([depth = '9', faultDepth = '6']: readonly string[]): Promise<void> {
  const base = { processes: 2, members: 3, rounds: 1 }
  const scopes: readonly Scope[] = [
    { ...base, depth: Number(depth), mishaps: 0 },
    { ...base, rounds: 2, depth: Number(depth) - 1, mishaps: 0 },
    { ...base, depth: Number(faultDepth), mishaps: 1 },
  ]
  for (const scope of scopes) {
    const { violation, ...explored } = await everyOrder(scope)
    console.log(JSON.stringify({ ...scope, ...explored }))
    if (violation) throw new Error(JSON.stringify(violation, null, 2))
  }
}
