/** Seeded properties of the URL and duration parsers. `npm run soak parsers` runs them for longer. */
import assert from 'node:assert/strict'
import { formatExactDuration, parseDuration } from '../../../src/connect/duration.js'
import { InputError } from '../../../src/connect/input-error.js'
import { adapterFor, KNOWN_SCHEMES, parseStoreUrl } from '../../../src/connect/store-url.js'
import { splitUrlList } from '../../../src/connect/url-list.js'
import { redactUrl } from '../../../src/util/redact.js'
import { SeededRandom } from '../../../src/verification/simulation/random.js'

const SECRETS = ['zqzq', '48193']
const NOISE = [...'@:/?#%&=,;+ \t\r\n\0"\'[]\\$é😀', '\ud800', '%00', '%ff', '%2F', '://', '__proto__']
const SCHEMES = [...KNOWN_SCHEMES, 'REDIS', 'https', 'jdbc:mysql']
const HOSTS = ['h', 'h', 'h:1', '[::1]:2', 'a,b', '']
const PATHS = ['', '', '/0', '/db', '/a%20b/1']
const PARAMETERS = `max-ttl=5min prefix=a locks=table trust-restart=yes tls=yes tls-verify=no ca=a.pem db=1 family=6
  ssl=true ssl-ca=a ssl-mode=REQUIRED sslmode=require sslrootcert=a channel_binding=require host=./s socket=s schema=x
  holdfast-prepare=yes
  holdfast-schema=x connect_timeout=5 fencing=none max-connections=2 hash-tag=yes constructor=1`.split(/\s+/)

function generator(seed: number) {
  const random = new SeededRandom(seed)
  const below = (limit: number) => Math.floor(random.next() * limit)
  const pick = (values: readonly string[]) => values[below(values.length)] ?? ''
  const mutate = (text: string) => {
    const at = below(text.length + 1)
    return below(8) > 0 ? text : text.slice(0, at) + pick(NOISE) + text.slice(at + below(2))
  }
  return { below, pick, mutate }
}

/** Returns `undefined` if the input was rejected with an InputError, whose text is added to `output`. */
function attempt<T>(parse: () => T, output: string[] = []): T | undefined {
  try {
    return parse()
  } catch (error) {
    if (!(error instanceof InputError)) throw error
    output.push(error.message, String(error.cause))
    return undefined
  }
}

/** Checks that no URL crashes the parser or reveals its password, and that nested calls get an equivalent URL. */
export function fuzzUrls(seed: number, count: number): { accepted: number } {
  const { below, pick, mutate } = generator(seed)
  let accepted = 0
  for (let round = 0; round < count; round++) {
    const raw = Array.from({ length: 1 + below(3) }, () => pick(SECRETS)).reduce((a, b) => a + pick(NOISE) + b)
    const password = below(2) ? raw : encodeURIComponent(raw.toWellFormed())
    const query = Array.from({ length: below(3) }, () => mutate(pick(PARAMETERS))).join('&')
    const rest = `${mutate(pick(HOSTS))}${mutate(pick(PATHS))}${query && '?'}${query}`
    const body = below(6)
      ? `${pick(['', 'u'])}:${password}@${rest}`
      : `h${rest}${pick([...'?&;,'])}password=${password}`
    const wrapper = pick(['', '', '"', "'", ' ', '\r\n'])
    const url = `${wrapper}${pick(SCHEMES)}://${body}${wrapper}`
    const context = `seed ${seed}: ${JSON.stringify(url)}`
    const output = [redactUrl(url)]
    const parsed = attempt(() => parseStoreUrl(url), output)
    attempt(() => splitUrlList(url).map(parseStoreUrl), output)
    if (parsed && parsed.kind !== 'refuse') {
      accepted++
      const adapter = adapterFor(parsed)
      output.push(adapter.describe(parsed), adapter.format(parsed, '***'))
      assert.deepEqual(splitUrlList(adapter.format(parsed)).map(parseStoreUrl), [parsed], context)
    }
    for (const text of output) assert.ok(!SECRETS.some((secret) => text.includes(secret)), `${context}: ${text}`)
  }
  return { accepted }
}

export function fuzzDurations(seed: number, count: number): void {
  const { below, pick, mutate } = generator(seed)
  for (let round = 0; round < count; round++) {
    const [ms, minutes, seconds] = [below(2 ** 31), below(1_000), below(1_000)]
    assert.equal(parseDuration('ttl', formatExactDuration(ms)), ms)
    const text = `${minutes}${pick(['m', 'min', ' minutes '])}${seconds}${pick(['s', 'sec', ' seconds'])}`
    assert.equal(parseDuration('ttl', text), minutes * 60_000 + seconds * 1_000)
    const parts = [String(ms), String(seconds), '1', '.', '-', 'e', 'ms', 'min', 'h', 'days', ' ']
    const noise = Array.from({ length: below(6) }, () => mutate(pick(parts))).join('')
    const value = attempt(() => parseDuration('ttl', noise)) ?? 0
    assert.ok(Number.isInteger(value) && value >= 0 && value < 2 ** 31, `seed ${seed}: ${JSON.stringify(noise)}`)
  }
}
