/** Reads a comment such as `# holdfast: retries=2 max-hold=1h`. */
import { CRON_FLAGS, CRON_PROCESS_FLAGS } from '../specs/jobs.js'
import { SUPERVISE_FLAGS } from '../specs/run.js'
import type { OptionSpec } from '../specs/spec.js'

const { retries, catchUpMs, jitterMs } = CRON_FLAGS
const { directory, leftovers } = CRON_PROCESS_FLAGS
const FLAGS = { retries, catchUpMs, jitterMs, maxHoldMs: SUPERVISE_FLAGS.maxHoldMs, directory, leftovers }
const NAMES = Object.values(FLAGS).map(({ name }) => name)

/** Each overrides its flag for one job. */
export type JobSettings = { readonly [K in keyof typeof FLAGS]?: ReturnType<(typeof FLAGS)[K]['parse']> }

/** The flag's own error would quote the value. */
function adviceOn(flag: OptionSpec | undefined): string {
  if (Array.isArray(flag?.choice)) return `. Write one of ${flag.choice.join(', ')}`
  if (flag?.value === 'DURATION') return '. Write a duration with a unit, such as 10m'
  return flag?.value === 'N' ? '. Write only a number, such as 2' : ''
}

/** A mistake is only a warning, because any comment is valid in a crontab. */
export function parseSettings(text: string, warn: (message: string) => void): JobSettings {
  const settings: Record<string, unknown> = {}
  for (const word of text.match(/(?:"[^"]*"|'[^']*'|\S)+/g) ?? []) {
    if (word.startsWith('#')) break
    const [, name, , value = ''] = /^([\w-]+)=(["']?)(.*)\2$/s.exec(word) ?? []
    if (name === undefined) {
      warn('this comment is ignored. Write each setting as NAME=value, with quotes around a value that has blanks')
      return {}
    }
    const [key = '', flag] = Object.entries(FLAGS).find(([, each]) => each.name === name) ?? []
    try {
      if (flag) settings[key] = flag.parse(name, value)
      else warn(`"${name}" is ignored. The settings are ${NAMES.join(', ')}`)
    } catch {
      warn(`"${name}" is ignored, because its value is not valid for --${name}${adviceOn(flag)}`)
    }
  }
  return settings
}
