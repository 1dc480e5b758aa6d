/** Finds the calls of `holdfast run` in a job's command that would be refused at every run. */
import { DEFAULTS } from '../../core/options.js'
import { getOption, type Parsed, parse } from '../parser/args.js'
import { RUN } from '../specs/run.js'

/** What the scheduler passes on to its commands. */
export interface Enclosing {
  readonly namespace?: string | undefined
  /** The store's URLs as they were given, with blanks between them. */
  readonly store?: string | undefined
}

interface Caller {
  /** Absent if the job holds no key. */
  readonly key: string | undefined
  readonly script: string
  readonly variables: Readonly<Record<string, string>>
}

const QUOTED = /\\(.)|'([^']*)'|"((?:\\.|[^"\\])*)"/gs
/** A comment, an operator or a word. */
const TOKEN = new RegExp(String.raw`#.*|(\d*[<>]|[;&|()])|((?:${QUOTED.source}|[^\s;&|()<>'"\\])+)`, 'gs')
/** Words before a program that leave it on this host, with the scheduler's variables. */
const PREFIX = /^(?:\w+=|(?:exec|nice|nohup|npx|if|then|else|do|\{)$)/

const OWN_KEY =
  "the command's holdfast run takes the job's own key, and so exits with 64. " +
  'Remove that call and keep its command, because the job already holds the lock'
const NO_NAMESPACE =
  "the command's holdfast run does not inherit the scheduler's namespace, and so exits with 64. " +
  `Add --namespace ${DEFAULTS.namespace} to that call, to keep the locks that it has used so far`

/** A call that may be correct gets no warning, such as one whose store is spelled differently. */
export function nestedCallWarnings({ key, script, variables }: Caller, enclosing: Enclosing): string[] {
  const { namespace = DEFAULTS.namespace, store } = enclosing
  return findRuns(script).flatMap((call) => {
    const urls = call.options.get('store')?.join(' ')
    const named = getOption(call, 'namespace')
    if (named === undefined && urls === undefined && namespace !== DEFAULTS.namespace) return NO_NAMESPACE
    const isSameStore = (urls ?? variables.HOLDFAST_STORE ?? store) === store && !script.includes('HOLDFAST_STORE=')
    const isSameKey = call.positionals[0] === key && (named ?? DEFAULTS.namespace) === namespace
    return isSameStore && isSameKey && (getOption(call, 'limit') ?? '1') === '1' ? OWN_KEY : []
  })
}

function findRuns(script: string): Parsed[] {
  const commands: string[][] = [[]]
  for (const [, operator, word] of script.matchAll(TOKEN)) {
    if (operator) commands.push([])
    else if (word) commands.at(-1)?.push(word.replace(QUOTED, '$1$2$3'))
  }
  return commands.flatMap((words) => {
    const [program = '', name, ...args] = words.slice(words.findIndex((word) => !PREFIX.test(word)))
    if (!/(?:^|\/)holdfast$/.test(program) || name !== 'run') return []
    try {
      return parse(RUN, args)
    } catch {
      // The shell may supply arguments, as from $OPTIONS.
      return []
    }
  })
}
