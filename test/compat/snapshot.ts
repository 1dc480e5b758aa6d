/** A snapshot is a list of facts about one version. The current version may add facts, but must not lose any. */
import assert from 'node:assert/strict'
import { withoutAccepted } from './accepted-breaks.js'
import { current, previous, type Version } from './versions.js'

/** Compares the snapshot with that of each baseline. `example` must match a fact, to show that the snapshot works. */
export async function assertPreserved(
  example: RegExp,
  snapshot: (version: Version) => Promise<string[]>,
  baselines = [previous],
): Promise<void> {
  const [after = [], ...before] = await Promise.all([current, ...baselines].map((version) => snapshot(version)))
  for (const [index, facts] of before.map((each) => [...new Set(each)]).entries()) {
    assert.match(facts.join('\n'), example)
    const [release, missing] = [baselines[index].name, withoutAccepted(facts.filter((fact) => !after.includes(fact)))]
    assert.deepEqual({ release, missing }, { release, missing: [] })
  }
}

/** Fields whose values programs compare with constants. */
const ENUMERATED =
  /\.(because|break|code|event|exitCode|fault|level|memory|name|outcome|reason|state|trial|verdict|traits\.\w+)$/

/** Lists the path and type of every field, and the value of enumerated ones. */
export function fieldFacts(path: string, value: unknown): string[] {
  if (Array.isArray(value)) return [`${path}: array`, ...value.flatMap((item) => fieldFacts(`${path}[]`, item))]
  if (value === null) return [`${path}: null`]
  if (typeof value !== 'object') return [`${path}: ${ENUMERATED.test(path) ? JSON.stringify(value) : typeof value}`]
  return Object.entries(value).flatMap(([name, field]) => fieldFacts(`${path}.${name}`, field))
}

/** Lists the type of every metric and the labels of every series in the Prometheus text format. */
export function metricFacts(text: string): string[] {
  const lines = text.split('\n').filter((line) => /^(# TYPE|\w)/.test(line))
  return lines.map((line) => (line.startsWith('#') ? line : line.replace(/ \S+$/, '')))
}
