import { type CommandSpec, HELP, JSON_OPTION, STORE } from './spec.js'

export const REVOKE: CommandSpec = {
  name: 'revoke',
  usage: 'holdfast revoke [options] <key>',
  summary: 'revoke the lease on <key>',
  positionals: ['key'],
  required: 1,
  choice: 'key',
  wraps: false,
  options: [
    { name: 'force', help: 'free the key immediately; unsafe, because the holder may still be running' },
    { name: 'fence', value: 'N', help: 'with --force: free only the lease with this fencing token' },
    { name: 'yes', help: 'with --force: skip the confirmation prompt' },
    {
      ...JSON_OPTION,
      help: 'print JSON with key, outcome and, if other locks were affected, alsoFreed',
      see: 'docs/api/holdfast.md#revokeoutcome',
    },
    ...STORE,
    HELP,
  ],
  notes: [
    'Without --force, the holder is notified and cannot renew. The key stays locked until the holder releases it ' +
      'or its TTL expires. A command under holdfast run receives TERM, then KILL after the grace period.',
    'With --force, holdfast shows the holder and prompts for confirmation. Without a terminal, --yes is required.',
  ],
  examples: [
    ['holdfast revoke nightly', 'make the holder stop its command and release the key'],
    ['holdfast revoke --force nightly', 'free the key immediately, after confirmation'],
    ['holdfast revoke --force --yes nightly', 'free the key from a script'],
  ],
}
