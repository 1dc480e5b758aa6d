/** Collects the comments that give the next job of a crontab its name and settings. */
import { hasSetting, invalidSettings, type JobSettings, NOT_SETTINGS, parseSettings } from './crontab-settings.js'

const SETTINGS = /^#[ \t]*holdfast:(.*)$/is
const MISSPELT_SETTINGS = /^#\s*holdfast(?:\s*:\s*|\s+)([\w-]+=.*)$/is
const NICKNAME = '@(?:reboot|yearly|annually|monthly|weekly|daily|midnight|hourly)'
const DISABLED_JOB = new RegExp(String.raw`^#+[ \t]*(?:${NICKNAME}|(?:[\d*][\d*,/-]*[ \t]+){3}\S+[ \t]+\S+)[ \t]+\S`)
/** Any of the first three fields, which cannot have names. */
const FIELD = String.raw`(?=\S*[\d*?L])[\d*?,/#+LW~-]+[ \t]+`
const ANY_TIMES = String.raw`${NICKNAME}|@every[ \t]+(?:pt?)?\d[\w.]*|(?=[\d*?/+])(?:${FIELD}){3}\S+[ \t]+\S+`
/** Every other job that a crontab can have. `DISABLED_JOB` must not grow, because it decides stored keys. */
const OTHER_DISABLED_JOB = new RegExp(String.raw`^#[# \t]*(?:${ANY_TIMES})[ \t]+\S`, 'i')

export interface JobComments {
  readonly name: string | undefined
  readonly settings: JobSettings | undefined
}

/** A file gets one warning for each topic, which is by default the line with its message. */
type Warn = (line: number, message: string, topic?: string) => void

export class PendingComments {
  readonly #warn: Warn
  #name: { readonly key: string; readonly line: number } | undefined
  #settings: { readonly values: JobSettings; readonly line: number }[] = []
  /** The comments that a commented-out job has taken since the last real one. */
  #disabled: (JobComments & { readonly line: number }) | undefined
  /**
   * A commented-out job after the pending comments, in a form such as `@every` or with `L` for the day. To earlier
   * releases it is plain text, so taking the comments from the next job would change that job's key.
   */
  #otherJobLine: number | undefined
  /** The line of the last commented-out job that has taken a `chdir` since the last real job. */
  #chdirTakenAt: number | undefined

  constructor(warn: Warn) {
    this.#warn = warn
  }

  get #hasComments(): boolean {
    return this.#name !== undefined || this.#settings.length > 0
  }

  /**
   * Call this with every line.
   * @throws if the line has an invalid setting.
   */
  read(text: string, line: number): void {
    // The name and settings of a job that is commented out must not pass to the next one.
    if (DISABLED_JOB.test(text) && this.#hasComments) {
      this.#disabled = { ...this.#clear(), line }
      if (this.#disabled.settings?.directory !== undefined) this.#chdirTakenAt = line
    }
    if (OTHER_DISABLED_JOB.test(text) && this.#hasComments) this.#otherJobLine = line
    const values = this.#parse(text, line)
    if (values) this.#settings.push({ values, line })
  }

  setName(key: string, line: number): void {
    const otherJobLine = this.#otherJobLine ?? 0
    // A second name shows that the earlier comments belong to the commented-out job.
    if (this.#name && this.#name.line < otherJobLine && this.#name.key !== key) {
      if (this.#settings.some(({ values, line }) => line < otherJobLine && values.directory !== undefined))
        this.#chdirTakenAt = otherJobLine
      this.#settings = this.#settings.filter((settings) => settings.line > otherJobLine)
      this.#otherJobLine = undefined
    } else this.#dropName()
    this.#name = { key, line }
  }

  /** Returns the comments of the job in this line. */
  take(line: number): JobComments & { readonly chdirTakenAt: number | undefined } {
    if (this.#otherJobLine !== undefined)
      this.#warn(
        line,
        `this job gets the name or settings above the commented-out job in line ${this.#otherJobLine}. ` +
          'Remove them, or move them below that line',
      )
    const own = { ...this.#clear(), chdirTakenAt: this.#chdirTakenAt }
    this.#warnOfDisabled(own, line)
    this.#disabled = undefined
    this.#chdirTakenAt = undefined
    return own
  }

  finish(): void {
    this.#dropName()
    const last = this.#settings.at(-1)
    if (last) this.#warn(last.line, 'no job follows these settings')
  }

  #parse(text: string, line: number): JobSettings | undefined {
    const written = SETTINGS.exec(text)?.[1]
    if (written === undefined) {
      const misspelt = MISSPELT_SETTINGS.exec(text)?.[1]
      if (misspelt === undefined) return undefined
      const advice = 'Begin it with "# holdfast:", with a plain space'
      // A comment such as "# holdfast --chdir=/srv runs this" describes the service.
      if (!misspelt.startsWith('-') && hasSetting(misspelt))
        throw invalidSettings(`this comment has settings, but the wrong beginning. ${advice}`)
      this.#warn(line, `this comment is ignored. ${advice}`)
      return undefined
    }
    const settings = parseSettings(written)
    if (!settings) this.#warn(line, NOT_SETTINGS)
    return settings
  }

  /** The commented-out line may be an old version of this job. Only another name shows that it is not. */
  #warnOfDisabled(own: JobComments, line: number): void {
    const disabled = this.#disabled
    if (!disabled || (own.name !== undefined && own.name !== disabled.name)) return
    const lost = [
      ...(disabled.name !== own.name ? [`the name ${JSON.stringify(disabled.name)}`] : []),
      ...(disabled.settings && !own.settings ? ['the settings'] : []),
    ]
    if (lost.length === 0) return
    const cause = `the commented-out job in line ${disabled.line} takes ${lost.join(' and ')} above it`
    const effect = disabled.name === own.name ? 'runs without them' : 'has another key, and can run beside that one'
    const remedy = `If both are one job, move line ${disabled.line} above its comments; otherwise name this job`
    this.#warn(line, `${cause}, so this job ${effect}. ${remedy}`)
  }

  #clear(): JobComments {
    const all = this.#settings
    const name = this.#name?.key
    this.#name = undefined
    this.#settings = []
    this.#otherJobLine = undefined
    return { name, settings: all.length > 0 ? Object.assign({}, ...all.map(({ values }) => values)) : undefined }
  }

  #dropName(): void {
    if (this.#name) this.#warn(this.#name.line, 'no job follows this name', 'name')
  }
}
