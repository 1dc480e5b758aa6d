/** Draws the report's charts in the browser. `chartData` in html.ts defines the input. */
import uPlot from 'uplot'
import './page.css'

const FONT = 'system-ui, sans-serif'
/** The timeline opens on this many TTLs, so that single leases are visible. */
const INITIAL_TTLS = 15
const MIN_SPAN = 0.02
/** A worker of the service holds several leases at once. Each kind has an offset and a height within the lane. */
const SERVICE_ROWS = { election: [-0.3, 0.12], once: [0.32, 0.16] }

const element = (id) => document.getElementById(id)
const style = getComputedStyle(document.documentElement)
const color = (name) => style.getPropertyValue(`--${name}`)
const seconds = (value) => `${Number(value.toFixed(3))} s`
const data = JSON.parse(element('data').textContent)

const axis = (options) => ({
  stroke: color('muted'),
  font: `12px ${FONT}`,
  grid: { stroke: color('line'), width: 1 },
  ticks: { show: false },
  ...options,
})
const timeAxis = () => axis({ size: 30, space: 70, values: (_, ticks) => ticks.map(seconds) })
const laneScale = (names) => ({ dir: -1, range: () => [-0.5, names.length - 0.5] })
const laneAxis = (names, size) =>
  axis({ size, grid: { show: false }, splits: () => names.map((_, index) => index), values: () => names })

/** Creates a chart that follows the width of its container. `draw` paints on it in data coordinates. */
function chart(id, options, values, draw) {
  const container = element(id)
  const paint = (plot) => {
    const { ctx, bbox } = plot
    ctx.save()
    ctx.beginPath()
    ctx.rect(bbox.left, bbox.top, bbox.width, bbox.height)
    ctx.clip()
    draw(painter(plot), plot.scales.x)
    ctx.restore()
  }
  const defaults = { width: container.clientWidth, legend: { show: false }, cursor: { show: false }, series: [{}, {}] }
  const plot = new uPlot({ ...defaults, ...options, hooks: { ...options.hooks, draw: [paint] } }, values, container)
  addEventListener('resize', () => plot.setSize({ width: container.clientWidth, height: options.height }))
  return plot
}

function painter(plot) {
  const { ctx, bbox } = plot
  const x = (value) => plot.valToPos(value, 'x', true)
  const y = (value) => plot.valToPos(value, 'y', true)
  const font = (size) => `600 ${size * uPlot.pxRatio}px ${FONT}`
  const text = (content, at, lane, fill, size) => {
    Object.assign(ctx, { font: font(size), fillStyle: color(fill), textAlign: 'center', textBaseline: 'middle' })
    ctx.fillText(content, x(at), y(lane))
  }
  let labelsEnd = bbox.left
  return {
    bar({ from, until }, lane, height, fill) {
      const top = y(lane - height / 2)
      ctx.fillStyle = color(fill)
      ctx.fillRect(x(from), top, Math.max(x(until) - x(from), 1), y(lane + height / 2) - top)
    },
    text,
    /** Writes a name above a time, unless it would touch the previous one. */
    label(name, at) {
      ctx.font = font(11)
      const half = ctx.measureText(name).width / 2 + 3
      if (x(at) - half < labelsEnd || x(at) + half > bbox.left + bbox.width) return
      labelsEnd = x(at) + half
      text(name, at, -0.1, 'text', 11)
    },
    rule(at, stroke, dash = []) {
      Object.assign(ctx, { strokeStyle: color(stroke), lineWidth: 1.5 * uPlot.pxRatio })
      ctx.setLineDash(dash)
      ctx.stroke(new Path2D(`M${x(at)} ${bbox.top}v${bbox.height}`))
    },
  }
}

function drawLanes({ bar, text, label, rule }, { min, max }) {
  const isVisible = ({ from, until }) => until >= min && from <= max
  for (const cycle of data.cycles.filter(isVisible)) {
    const [from, until] = [Math.max(cycle.from, min), Math.min(cycle.until, max)]
    if (cycle.worker === null) bar(cycle, (data.workers.length + 1) / 2, data.workers.length, 'shade')
    else bar(cycle, cycle.worker + 1, 0.9, 'shade')
    bar(cycle, 0.25, 0.2, 'fault')
    if (max - min < 3 * INITIAL_TTLS * data.ttl) label(cycle.fault, (from + until) / 2)
  }
  for (const hold of data.holds.filter(isVisible)) {
    const [offset, height] = (data.service && SERVICE_ROWS[hold.workload]) ?? [0, 0.42]
    bar(hold, hold.worker + 1 + offset, height, hold.workload)
  }
  for (const { at, kind } of data.markers) rule(at, kind)
  for (const { at, worker, fenced, unfenced } of data.writes) {
    if (fenced === 'rejected') text('✕', at, worker + 1, 'fail', 18)
    if (unfenced === 'lost') text('○', at, worker + 0.66, 'text', 12)
  }
  element('range').textContent = `${seconds(min)} to ${seconds(max)} of ${seconds(data.end)}`
}

function describeCursor(plot) {
  const { left, top } = plot.cursor
  if (left < 0) return ''
  const time = plot.posToVal(left, 'x')
  const slack = plot.posToVal(left + 3, 'x') - time
  const worker = Math.round(plot.posToVal(top, 'y')) - 1
  const isNear = ({ at, from = at, until = at }) => from - slack <= time && time <= until + slack
  const inLane = (items) => items.findLast((item) => item.worker === worker && isNear(item))
  const [cycle, hold, write] = [data.cycles.find(isNear), inLane(data.holds), inLane(data.writes)]
  const parts = [
    cycle && `${cycle.fault} on ${data.workers[cycle.worker] ?? 'the servers'}`,
    hold && `${hold.text} after ${seconds(hold.until - hold.from)}`,
    write && `fenced write: ${write.fenced}, unfenced write: ${write.unfenced}`,
    data.markers.find(isNear)?.text,
  ]
  return parts.filter(Boolean).join(' · ')
}

function timeline() {
  const lanes = ['faults', ...data.workers]
  const hint = element('detail').textContent
  const options = {
    height: 56 * lanes.length + 40,
    cursor: { y: false, points: { show: false } },
    scales: { x: { time: false }, y: laneScale(lanes) },
    axes: [timeAxis(), laneAxis(lanes, 70)],
    hooks: { setCursor: [(plot) => element('detail').replaceChildren(describeCursor(plot) || hint)] },
  }
  const plot = chart(
    'lanes',
    options,
    [
      [0, data.end],
      [null, null],
    ],
    drawLanes,
  )
  const show = (centre, wanted) => {
    const span = Math.min(Math.max(wanted, MIN_SPAN), data.end)
    const min = Math.min(Math.max(centre - span / 2, 0), data.end - span)
    plot.setScale('x', { min, max: min + span })
  }
  const onClick = (id, shift, factor) =>
    element(id).addEventListener('click', () => {
      const { min, max } = plot.scales.x
      show((min + max) / 2 + shift * (max - min), factor * (max - min))
    })
  onClick('earlier', -0.75, 1)
  onClick('later', 0.75, 1)
  onClick('zoom-in', 0, 0.5)
  onClick('zoom-out', 0, 2)
  onClick('reset', 0, Infinity)
  for (const link of document.querySelectorAll('[data-at]'))
    link.addEventListener('click', () => show(Number(link.dataset.at), 4 * data.ttl))
  const span = INITIAL_TTLS * data.ttl
  show(data.markers.find(({ kind }) => kind === 'fail')?.at ?? (data.holds[0]?.from ?? 0) + span / 2, span)
}

function failoverPlots() {
  const cycles = data.cycles.filter(({ failoverMs }) => failoverMs !== null)
  if (cycles.length === 0) return element('failover').remove()
  const times = cycles.map(({ failoverMs }) => failoverMs / 1000).sort((a, b) => a - b)
  const end = 1.08 * Math.max(data.ttl, times.at(-1))
  const x = { time: false, range: () => [0, end] }
  const height = Math.max(26 * data.faults.length + 50, 200)
  const drawTtl = ({ rule }) => rule(data.ttl, 'muted', [5, 5])

  const byFault = {
    title: 'By fault',
    height,
    scales: { x, y: laneScale(data.faults) },
    axes: [timeAxis(), laneAxis(data.faults, 115)],
  }
  chart(
    'by-fault',
    byFault,
    [
      [0, end],
      [null, null],
    ],
    (paint) => {
      drawTtl(paint)
      for (const { fault, failoverMs } of cycles)
        paint.text('●', failoverMs / 1000, data.faults.indexOf(fault), 'dot', 13)
    },
  )

  const line = { stroke: color('lease'), width: 2, paths: uPlot.paths.stepped({ align: 1 }), points: { show: false } }
  const distribution = {
    title: 'Share completed',
    height,
    scales: { x, y: { range: () => [0, 102] } },
    axes: [timeAxis(), axis({ values: (_, ticks) => ticks.map((tick) => `${tick}%`) })],
    series: [{}, line],
  }
  const shares = times.map((_, index) => (100 * (index + 1)) / times.length)
  chart(
    'distribution',
    distribution,
    [
      [0, ...times, end],
      [0, ...shares, 100],
    ],
    drawTtl,
  )
}

function workPlots({ periods, seconds: samples }) {
  const x = { time: false, range: () => [0, data.end] }
  const span = [
    [0, data.end],
    [null, null],
  ]
  const column = ({ atMs }) => ({ from: atMs / 1000 + 0.06, until: atMs / 1000 + 0.94 })
  const shadeJudged = (bar, centre, height) => {
    for (const { fromMs, untilMs } of periods)
      bar({ from: fromMs / 1000, until: untilMs / 1000 }, centre, height, 'judged')
  }

  const top = 1.1 * samples.reduce((most, { calls }) => Math.max(most, calls), 1)
  const calls = {
    title: 'Calls on free keys per second',
    height: 170,
    scales: { x, y: { range: () => [0, top] } },
    axes: [timeAxis(), axis({ size: 70 })],
  }
  chart('calls', calls, span, ({ bar }) => {
    shadeJudged(bar, top / 2, top)
    for (const sample of samples) {
      const done = sample.calls - sample.failed
      bar(column(sample), done / 2, done, 'done')
      bar(column(sample), done + sample.failed / 2, sample.failed, 'fail')
    }
  })

  const duties = {
    slot: ({ slots, missed }) => (slots > 0 ? missed === 0 : null),
    leader: ({ leaderlessMs }) => leaderlessMs === 0,
    turns: ({ turns }) => turns > 0,
  }
  const lanes = ['faults', ...Object.keys(duties)]
  const options = {
    height: 36 * lanes.length + 40,
    scales: { x, y: laneScale(lanes) },
    axes: [timeAxis(), laneAxis(lanes, 70)],
  }
  chart('duties', options, span, ({ bar, label }) => {
    shadeJudged(bar, (lanes.length - 1) / 2, lanes.length)
    for (const cycle of data.cycles) {
      bar(cycle, 0.3, 0.25, 'fault')
      label(cycle.fault, (cycle.from + cycle.until) / 2)
    }
    for (const [index, isDone] of Object.values(duties).entries())
      for (const sample of samples)
        if (isDone(sample) !== null) bar(column(sample), index + 1, 0.5, isDone(sample) ? 'done' : 'fail')
  })
}

if (data.service) workPlots(data.service)
timeline()
failoverPlots()
