import assert from 'node:assert/strict'
import test from 'node:test'
import { SeededRandom } from '../../../lab/simulation/index.js'
import { SuspendMeter } from '../../../src/runtime/system-clock.js'

const HOUR_MS = 3_600_000

/** Simulates the boot and monotonic clocks of Linux. Each reading takes time and may stall. */
function fakeMachine(seed = 1) {
  const random = new SeededRandom(seed)
  const state = { mono: 5_000, slept: 1_234.5, bootOffset: 0, stalls: 0, readsBoot: 0, fixedBoot: Number.NaN }
  const pass = () => {
    state.mono += random.next() * 0.01
    if (state.stalls > 0 && random.chance(0.5)) {
      state.stalls--
      state.mono += random.next() * 300
    }
  }
  const meter = new SuspendMeter(
    () => {
      pass()
      state.readsBoot++
      // /proc/uptime is rounded down to 10 ms.
      return Number.isNaN(state.fixedBoot)
        ? Math.floor((state.mono + state.slept + state.bootOffset) / 10) * 10
        : state.fixedBoot
    },
    () => {
      pass()
      return state.mono
    },
  )
  const sample = (times = 1, gapMs = 37.7) => {
    for (let i = 0; i < times; i++) {
      state.mono += gapMs * random.next() * 2
      meter.sample()
    }
  }
  return { state, meter, sample }
}

test('the next sample detects a one-hour suspend and never underestimates it', () => {
  for (let seed = 1; seed <= 100; seed++) {
    const { state, meter, sample } = fakeMachine(seed)
    sample(seed % 7)
    const before = meter.suspended
    sample()
    state.slept += HOUR_MS
    sample()
    assert.ok(
      meter.suspended - before >= HOUR_MS && meter.suspended - before < HOUR_MS + 25,
      `seed ${seed}: ${meter.suspended}`,
    )
  }
})

test('frequent sampling and process stalls are not counted as suspend', () => {
  for (let seed = 1; seed <= 20; seed++) {
    const { state, meter, sample } = fakeMachine(seed)
    sample(2000)
    state.stalls = 500
    sample(2000)
    assert.equal(meter.suspended, 0, `seed ${seed}`)
  }
})

test('suspends longer than the resolution of /proc/uptime accumulate', () => {
  const { state, meter, sample } = fakeMachine()
  sample(50)
  let slept = 0
  for (const ms of [500, 30, 60_000, 25, HOUR_MS]) {
    state.slept += ms
    slept += ms
    sample(20)
    assert.ok(meter.suspended >= slept, `${meter.suspended} of ${slept}`)
    assert.ok(meter.suspended < slept + 120, `${meter.suspended} of ${slept}`)
  }
})

test('a suspend shorter than the resolution is not greatly overestimated', () => {
  const { state, meter, sample } = fakeMachine()
  sample(50)
  state.slept += 9
  sample(50)
  assert.ok(meter.suspended <= 9 + 25)
})

test('a stopped or rewound /proc/uptime does not move time backwards', () => {
  const { state, meter, sample } = fakeMachine()
  sample(10)
  state.fixedBoot = 6_000
  sample(100)
  assert.equal(meter.suspended, 0)
  state.fixedBoot = Number.NaN
  state.slept += HOUR_MS
  sample(5)
  const counted = meter.suspended
  assert.ok(counted >= HOUR_MS)
  state.bootOffset = -2 * HOUR_MS
  sample(100)
  assert.equal(meter.suspended, counted)
})

test('a virtualized /proc/uptime that jumps forward shortens leases and never extends them', () => {
  const { state, meter, sample } = fakeMachine()
  sample(10)
  for (let i = 1; i <= 10; i++) {
    state.bootOffset += 1000
    sample()
    assert.ok(meter.suspended >= 1000 * i)
  }
})

test('a stalled sample reads the boot clock at most three times', () => {
  const { state, meter, sample } = fakeMachine()
  sample()
  state.stalls = 1000
  const before = state.readsBoot
  meter.sample()
  assert.ok(state.readsBoot - before <= 3)
})
