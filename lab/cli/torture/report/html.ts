/** Renders a run as one HTML file that needs no network. `page.js` draws the charts. */
import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { formatDuration } from '../../../../src/util/format-duration.js'
import {
  CHECKS,
  type History,
  type Hold,
  READ_WRITE_CHECKS,
  SCHEDULE_CHECKS,
  SERVICE_CHECKS,
  THREAD_CHECKS,
  WORKERS,
  workerName,
} from '../../../torture/history.js'
import { ALL_WORKLOADS } from '../../../torture/names.js'
import { failoverMs, type Summary } from '../../../torture/result.js'
import { LEADER_KEY } from '../../../torture/worker/protocol.js'
import { REPORT_ASSETS } from '../../programs.js'
import { describeRules, PERIOD_COLUMNS, periodRows } from '../service-summary.js'
import { caveats, describeRun, describeVerdict, FAULT_COLUMNS, faultRows, notes, plural } from '../summary.js'

const MAX_LISTED = 100

/** Text that is already HTML. */
interface Markup {
  readonly markup: string
}
type Content = string | number | Markup | Content[]

function render(content: Content): string {
  if (Array.isArray(content)) return content.map(render).join('')
  if (typeof content === 'object') return content.markup
  return String(content).replace(/[&<>"']/g, (character) => `&#${character.charCodeAt(0)};`)
}

/** A template tag that escapes every value except `Markup`. */
const html = (strings: TemplateStringsArray, ...values: Content[]): Markup => ({
  markup: String.raw({ raw: strings }, ...values.map(render)),
})

const table = (heads: readonly string[], rows: Content[][], className = '') =>
  html`<div class="scroll"><table class="${className}"><tr>${heads.map((head) => html`<th>${head}</th>`)}</tr>
${rows.map((row) => html`<tr>${row.map((cell) => html`<td>${cell}</td>`)}</tr>\n`)}</table></div>`

const tile = (value: number, caption: string) => html`<li><b>${value.toLocaleString('en-US')}</b>${caption}</li>`

function checkRows(summary: Summary): Content[][] {
  const { violations, outsideAssumptions, reason, grants, service, schedule, readWrite, thread } = summary
  const checks = {
    ...(service && SERVICE_CHECKS),
    ...CHECKS,
    ...(schedule && SCHEDULE_CHECKS),
    ...(readWrite && READ_WRITE_CHECKS),
    ...(thread && THREAD_CHECKS),
  }
  const isUntested: Record<string, boolean> = {
    once: !grants.once && !grants.schedule,
    heartbeat: !thread?.kept && !thread?.lost,
  }
  return Object.entries(checks).map(([name, description]) => {
    const count = (list: Summary['violations']) => list.filter(({ check }) => check === name).length
    const isOpen = reason !== null || isUntested[name]
    const passed = isOpen ? 'not established' : html`<span class="pass">passed</span>`
    const failed = html`<span class="fail">${plural(count(violations), 'violation')}</span>`
    return [description, count(violations) > 0 ? failed : passed, count(outsideAssumptions) || '-']
  })
}

function findings(title: string, list: Summary['violations']): Content {
  if (list.length === 0) return ''
  const link = (atMs: number) => html`<a href="#timeline" data-at="${atMs / 1_000}">${formatDuration(atMs)}</a>`
  const rows = list.slice(0, MAX_LISTED).map((each) => [link(each.atMs), each.check, each.fault ?? '-', each.message])
  const shown = list.length > rows.length ? ` (the first ${rows.length} of ${list.length})` : ''
  return html`<section><h2>${title}${shown}</h2>${table(['Time', 'Check', 'Fault', 'What happened'], rows)}</section>`
}

function workDone({ service }: Summary): Content {
  if (!service) return ''
  return html`<section><h2>Work done</h2>
<div id="calls" role="img" aria-label="Calls on free keys that succeeded and failed in each second"></div>
<div id="duties" role="img" aria-label="Slots, leadership and turns on the shared key in each second"></div>
<ul class="legend"><li><i style="background: var(--done)"></i>done</li>
<li><i style="background: var(--fail)"></i>not done</li><li><i style="background: var(--fault)"></i>fault</li>
<li><i style="background: var(--judged)"></i>judged period</li></ul>
${table(PERIOD_COLUMNS, periodRows(service), 'numbers')}<p>${describeRules(service)}</p></section>`
}

/** The input of `page.js`. Times are seconds since the start of the run. */
function chartData(summary: Summary, history: History) {
  const seconds = (at: number) => Math.round(Math.min(at, history.endedAt) - history.startedAt) / 1_000
  const marker = (kind: string) => (each: Summary['violations'][number]) => ({
    kind,
    at: each.atMs / 1_000,
    text: each.message,
  })
  // Each worker of the service also holds a key of its own for the whole run.
  const isDrawn = ({ workload, key }: Hold) => !summary.service || workload !== 'election' || key === LEADER_KEY
  return {
    end: seconds(history.endedAt),
    ttl: summary.ttlMs / 1_000,
    workers: Array.from({ length: WORKERS }, (_, index) => workerName(index)),
    faults: summary.faults.filter((row) => row.failoverMs).map(({ fault }) => fault),
    service: summary.service,
    holds: history.holds.filter(isDrawn).map(({ worker, workload, key, fence, isShared, from, until, state }) => ({
      worker,
      workload,
      from: seconds(from),
      until: seconds(until),
      text: `"${key}"${isShared ? ', reader' : fence === null ? '' : `, fence ${fence}`}, ${state}`,
    })),
    cycles: history.cycles.map((cycle) => ({
      fault: cycle.fault,
      worker: cycle.worker,
      from: seconds(cycle.from),
      until: seconds(cycle.lastedUntil ?? cycle.healedAt),
      failoverMs: failoverMs(history, cycle),
    })),
    writes: history.writes
      .filter(({ fenced, unfenced }) => fenced === 'rejected' || unfenced === 'lost')
      .map(({ hold, at, fenced, unfenced }) => ({ worker: hold.worker, at: seconds(at), fenced, unfenced })),
    markers: [...summary.violations.map(marker('fail')), ...summary.outsideAssumptions.map(marker('outside'))],
  }
}

export function renderReport(summary: Summary, history: History): string {
  const { verdict, fenced, unfenced } = summary
  const asset = (name: string) => readFileSync(new URL(name, REPORT_ASSETS), 'utf8')
  const script = asset('page.js')
  const hash = createHash('sha256').update(script).digest('base64')
  const policy = `default-src 'none'; img-src data:; style-src 'unsafe-inline'; script-src 'sha256-${hash}'`
  const data = JSON.stringify(chartData(summary, history)).replaceAll('<', '\\u003c')
  const workloads = ALL_WORKLOADS.filter((name) => summary.grants[name])
  return html`<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="Content-Security-Policy" content="${policy}">
<link rel="icon" href="data:,">
<title>${verdict.toUpperCase()}: holdfast torture, ${summary.label ?? summary.store}</title>
<style>${{ markup: asset('page.css') }}</style>
<header>
<h1><span class="${verdict}">${verdict.toUpperCase()}</span> ${describeVerdict(summary)}</h1>
<p>${describeRun(summary)}</p>
${caveats(summary).map((caveat) => html`<p>${caveat}</p>`)}
</header>
<ul class="tiles">
${tile(summary.holdersHit, `of ${plural(summary.cycles, 'fault')} hit a holder`)}
${tile(fenced.lost, `of ${plural(fenced.acknowledged, 'update')} lost with fencing`)}
${tile(unfenced.lost, `of ${plural(unfenced.acknowledged, 'update')} lost without fencing`)}
${tile(fenced.rejected, 'rejected by the fenced resource')}
</ul>
${findings('Violations', summary.violations)}
${workDone(summary)}
<section id="timeline">
<div class="toolbar"><h2>Timeline</h2><output id="range"></output>
<button id="earlier">Earlier</button><button id="later">Later</button><button id="zoom-in">Zoom in</button>
<button id="zoom-out">Zoom out</button><button id="reset">Whole run</button></div>
<div id="lanes" role="img" aria-label="Valid leases, faults and rejected writes of each worker over time"></div>
<ul class="legend">
${workloads.map((name) => html`<li><i style="background: var(--${name})"></i>${name}</li>`)}
<li><i style="background: var(--fault)"></i>fault</li><li><b class="fail">✕</b>write rejected by fencing</li>
<li><b>○</b>update lost without fencing</li>
${summary.violations.length > 0 ? html`<li><b class="fail">┃</b>violation</li>` : ''}
${summary.outsideAssumptions.length > 0 ? html`<li><b class="outside">┃</b>anomaly outside the assumptions</li>` : ''}
</ul>
<p id="detail">A bar is a valid lease; a semaphore admits two${summary.readWrite ? ', and readers overlap' : ''}.
Drag to zoom, and point at an item for details.</p>
</section>
<section id="failover"><h2>Failover time</h2>
<p>From a fault that cost the holder its lease to the next grant of that key. The dashed line is the TTL.</p>
<div class="pair"><div id="by-fault" role="img" aria-label="Failover times by fault"></div>
<div id="distribution" role="img" aria-label="Cumulative distribution of failover times"></div></div>
</section>
<div class="pair">
<section><h2>Checks</h2>${table(['Check', 'Result', 'Outside'], checkRows(summary))}
${notes(summary).map((note) => html`<p>${note}</p>`)}</section>
<section><h2>Faults</h2>${table(FAULT_COLUMNS, faultRows(summary), 'numbers')}</section>
</div>
${findings("Anomalies outside the store's assumptions", summary.outsideAssumptions)}
<footer><p>Repeat with <code>${summary.command}</code></p></footer>
<script type="application/json" id="data">${{ markup: data }}</script>
<script>${{ markup: script }}</script>
</html>
`.markup
}
