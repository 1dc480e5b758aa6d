/** The commands for a lease that no process supervises. */

import { STORES_WITH } from '../../util/stores-with.js'
import { pickFlags, positiveDuration } from '../parser/flags.js'
import { RUN_FLAGS, WAIT_FLAGS } from './run.js'
import { type CommandSpec, type Flags, HELP, JSON_OPTION, type OptionSpec, STORE } from './spec.js'

const TAKES_KEY = { positionals: ['key'], required: 1, choice: 'key', wraps: false } as const
const READS_VARIABLES = 'Reads HOLDFAST_OWNER and HOLDFAST_FENCE, as printed by holdfast acquire.'

const jsonWith = (fields: string): OptionSpec => ({
  ...JSON_OPTION,
  help: `print a JSON object with namespace, key, fence (a string), ${fields}`,
})

export const ACQUIRE: CommandSpec = {
  name: 'acquire',
  usage: 'holdfast acquire --ttl DURATION [options] <key>',
  summary: 'take a lease that outlasts this call',
  ...TAKES_KEY,
  options: [
    { ...RUN_FLAGS.ttlMs, help: 'how long the lease lasts without holdfast renew (required)' },
    ...Object.values(WAIT_FLAGS),
    ...Object.values(pickFlags(RUN_FLAGS, 'lockDelayMs', 'trustRestart', 'fenceFloor', 'label', 'quiet')),
    jsonWith('owner and ttlMs'),
    ...STORE,
    HELP,
  ],
  notes: [
    'Prints shell commands that export HOLDFAST_OWNER, which is a secret, and HOLDFAST_FENCE. If it fails, it ' +
      'prints a command that exits with the same code. In a script: lease=$(holdfast acquire --ttl 10m KEY) || exit; ' +
      'eval "$lease"',
    'The lease is not renewed automatically, and nothing stops the work when it expires. Prefer holdfast run if ' +
      `the work is one command. The store must be ${STORES_WITH.expiry.cli}.`,
  ],
  examples: [
    ['holdfast acquire --ttl 10m deploy', 'wait for the key, and hold it for ten minutes'],
    ['holdfast acquire -n --ttl 1m --json deploy', 'try once, and print a JSON object'],
  ],
}

export const RENEW_FLAGS = {
  ttlMs: {
    name: 'ttl',
    value: 'DURATION',
    parse: positiveDuration,
    help: 'how long the lease lasts from now (default: as given to acquire)',
  },
} satisfies Flags

export const RENEW: CommandSpec = {
  name: 'renew',
  usage: 'holdfast renew [options] <key>',
  summary: 'extend a lease taken with acquire',
  ...TAKES_KEY,
  options: [
    ...Object.values(RENEW_FLAGS),
    jsonWith('outcome: renewed with ttlMs, or lost with reason'),
    ...STORE,
    HELP,
  ],
  notes: [`${READS_VARIABLES} They stay valid. Stop the work if this command fails.`],
  examples: [
    ['holdfast renew deploy', 'restart the TTL'],
    ['holdfast renew --ttl 30m deploy', 'make time for a long step'],
  ],
}

export const RELEASE: CommandSpec = {
  name: 'release',
  usage: 'holdfast release [options] <key>',
  summary: 'release a lease taken with acquire',
  ...TAKES_KEY,
  options: [jsonWith('outcome: released, or lost with reason'), ...STORE, HELP],
  notes: [`${READS_VARIABLES} It never affects a later holder, and exits with 76 if the lease had already ended.`],
  examples: [
    ['holdfast release deploy', 'free the key'],
    ['holdfast release --json deploy', 'also print the outcome'],
  ],
}
