/** Lints and parses the Prometheus text format, and evaluates the example alert rules. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { needs } from '../sqlite/hosts.js'

export const withPromtool = needs(
  spawnSync('promtool', ['--version']).status === 0,
  'requires promtool (Debian package: prometheus)',
)

/** Returns the problems that `promtool check metrics` reports, or an empty string. */
export function lint(text: string): string {
  const { status, stdout, stderr, error } = spawnSync('promtool', ['check', 'metrics'], {
    input: text,
    encoding: 'utf8',
  })
  if (error) return String(error)
  return status === 0 ? stdout + stderr : `promtool exited with ${status}\n${stdout}${stderr}`
}

export type Scrape = Map<string, number>

/** Parses metrics into a map from series, with sorted labels, to value. Rejects duplicates, as Prometheus does. */
export function scrape(text: string): Scrape {
  const seen: Scrape = new Map()
  for (const line of text.split('\n')) {
    if (line === '' || line.startsWith('#')) continue
    const [, name = '', labels = '', value = ''] = /^(\w+)(?:\{(.*)\})? (\S+)$/.exec(line) ?? []
    const parts = [...labels.matchAll(/\w+="(?:[^"\\]|\\.)*"/g)].map(([part]) => part).sort()
    const series = parts.length === 0 ? name : `${name}{${parts.join(',')}}`
    if (name === '' || Number.isNaN(Number(value)) || seen.has(series))
      throw new Error(`invalid or duplicate sample: ${line}`)
    seen.set(series, Number(value))
  }
  return seen
}

/** Returns the non-zero values of a metric, keyed by the value of `label`. */
export function byLabel(seen: Scrape, name: string, label: string): Record<string, number> {
  const found = [...seen].flatMap(([series, value]) => {
    const match = series.startsWith(`${name}{`) && new RegExp(`[{,]${label}="([^"]*)"`).exec(series)
    return match && value !== 0 ? [[match[1] ?? '', value] as const] : []
  })
  return Object.fromEntries(found)
}

/** Returns the alerts that are firing after two hours, or `eval_time`, of these series, sampled once a minute. */
export function alertsAfter(series: Record<string, string>, eval_time = '2h'): string[] {
  const rules = readFileSync(new URL('../../../../examples/prometheus-alerts.yml', import.meta.url), 'utf8')
  const alerts = [...rules.matchAll(/alert: (\w+)/g)].map(([, name = '']) => name)
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-rules-'))
  writeFileSync(join(directory, 'rules.yaml'), rules)
  const input_series = Object.entries(series).map(([name, values]) => ({ series: name, values }))
  // Expect no alerts: promtool then reports each one that fires. JSON is valid YAML.
  const alert_rule_test = alerts.map((alertname) => ({ eval_time, alertname, exp_alerts: [] }))
  const tests = [{ interval: '1m', input_series, alert_rule_test }]
  writeFileSync(join(directory, 'test.yaml'), JSON.stringify({ rule_files: ['rules.yaml'], tests }))
  const { status, stderr, stdout } = spawnSync('promtool', ['test', 'rules', 'test.yaml'], {
    cwd: directory,
    encoding: 'utf8',
  })
  rmSync(directory, { recursive: true })
  const firing = alerts.filter((name) => (stdout + stderr).includes(`alertname="${name}"`))
  assert.equal(status === 0, firing.length === 0, stdout + stderr)
  return firing
}
