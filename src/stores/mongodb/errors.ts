/** Tells the errors with which a server refuses a command from those that leave its outcome unknown. */
import { executable, notInExecutable } from '../../runtime/executable.js'
import { errorMessage } from '../../util/error-message.js'

export const CODES = {
  badValue: 2,
  noCollection: 26,
  indexConflict: [85, 86],
  duplicateKey: 11_000,
  notPrimary: [10_107, 13_435],
  /** The server does not know a cluster time, or the key that signed it. */
  unknownTime: [20, 72, 204, 205, 211],
  /** The user, the strict Stable API or the provider does not allow a command. Atlas uses 8000. */
  refused: [13, 59, 115, 238, 303, 323, 8_000],
}

export const ON_SECONDARY =
  'the client is connected directly to a secondary, which grants no leases and can show outdated holders; ' +
  'remove directConnection'

export const codeOf = (error: unknown): unknown => (error as { code?: unknown } | undefined)?.code
export const nameOf = (error: unknown): string => (error instanceof Error ? error.name : '')

/** The command was not executed, and repeating it at once is of no use. */
interface Refusal {
  /** Error codes, or the names of the driver's own errors. */
  readonly errors: readonly (number | string)[]
  /** Atlas has one code for all the refusals of its shared clusters, and some of them pass. */
  readonly atlas?: RegExp
  readonly advice: string
  /** The cause can end without a change to the application or its user, so a call that waits keeps trying. */
  readonly canPass?: true
}

const REFUSALS: readonly Refusal[] = [
  {
    errors: [18, 334],
    atlas: /bad auth|authentication failed/i,
    advice: 'Check the user, the password and authSource, which names the database that defines the user (often admin)',
  },
  {
    errors: [13],
    atlas: /not allowed to do action|not authorized|requires authentication/i,
    advice:
      'Log in as a user with the find, insert and update privileges on the collection, or with the readWrite role',
  },
  {
    errors: [12_501, 14_031],
    atlas: /over your space quota|cannot create a new (?:collection|database)/i,
    advice: 'Delete data or enlarge the cluster',
    canPass: true,
  },
  { errors: [371], advice: 'Allow writes again with setUserWriteBlockMode', canPass: true },
  { errors: [121], advice: 'Give holdfast a collection of its own, without a validator' },
  { errors: [73, 13_297], advice: 'Check the spelling and letter case of the database and the collection' },
  { errors: [322, 498_870], advice: "Set the client's serverApi to version 1" },
  {
    errors: [59, 115, 148, 238, 303, 17_276, 40_324, 'MongoCompatibilityError'],
    advice:
      'The server lacks a feature that holdfast needs; use a current MongoDB, ' +
      'not Amazon DocumentDB, Azure Cosmos DB or FerretDB',
  },
  { errors: ['MongoNotConnectedError'], advice: 'Close the leases before the MongoClient' },
]

/** Whether the URL needs one of the driver's optional packages, which is not installed. */
export const lacksPackage = (error: unknown): boolean => nameOf(error) === 'MongoMissingDependencyError'

function packageAdvice(error: unknown): string {
  if (!executable()) return 'Install that package, or remove the option that needs it'
  const name = /`([^`]+)`/.exec(errorMessage(error))?.slice(1) ?? []
  return `Remove the option that needs it. Otherwise, note that ${notInExecutable('that package', 'mongodb', ...name)}`
}

export function refusalOf(error: unknown): Omit<Refusal, 'errors'> | undefined {
  if (lacksPackage(error)) return { advice: packageAdvice(error) }
  const code = codeOf(error) as number
  if (code === 8_000) return REFUSALS.find(({ atlas }) => atlas?.test(errorMessage(error)))
  return REFUSALS.find(({ errors }) => errors.includes(code) || errors.includes(nameOf(error)))
}
