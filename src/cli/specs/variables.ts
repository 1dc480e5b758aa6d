/** An environment variable or file described in the manual page. Backticks in `meaning` mark code. */
export interface Variable {
  readonly name: string
  readonly meaning: string
}

/** Variables that holdfast reads. */
export const INPUT_VARIABLES: readonly Variable[] = [
  {
    name: 'HOLDFAST_STORE',
    meaning:
      'the store URL, or space-separated URLs for a quorum, if `--store` is absent; use it for URLs with passwords',
  },
  {
    name: 'XDG_STATE_HOME',
    meaning: 'the base directory of the default lease file, `holdfast/leases.db` (default: `~/.local/state`)',
  },
  { name: 'HOLDFAST_OWNER', meaning: 'for `renew` and `release`: the secret token that `acquire` printed' },
  { name: 'HOLDFAST_FENCE', meaning: 'for `renew` and `release`: if set, it must match `HOLDFAST_OWNER`' },
  {
    name: 'HOLDFAST_NAMESPACE',
    meaning: 'selects no namespace; if it names one other than `default`, pass `--namespace`',
  },
  { name: 'HOLDFAST_TTL_WARNINGS', meaning: 'if `0`, do not warn about slow heartbeats and long pauses' },
  { name: 'HOLDFAST_DEBUG', meaning: 'if `1`, print stack traces and Node.js warnings' },
]

/** Variables that `run` sets for its command. */
export const CHILD_VARIABLES: readonly Variable[] = [
  { name: 'HOLDFAST_KEY', meaning: 'the key that is held; with `--limit`, the key of the permit' },
  {
    name: 'HOLDFAST_FENCE',
    meaning: 'the fencing token, which is greater than that of every earlier holder of the key; 0 with `--read`',
  },
  {
    name: 'HOLDFAST_READ_FENCE',
    meaning: "with `--read --fenced`, a token for a guard's `advance()` that shuts out earlier writers; otherwise 0",
  },
  {
    name: 'HOLDFAST_STORE',
    meaning: 'the store URL, for nested `holdfast` calls; `refuse:` with `--no-inherit-store`',
  },
  {
    name: 'HOLDFAST_PARENT_NAMESPACE',
    meaning: 'the namespace of the lease; unless it is `default`, a nested `holdfast` needs `--namespace` or `--store`',
  },
  {
    name: 'HOLDFAST_DEFAULT_FILE',
    meaning: 'tells a nested `holdfast` that the inherited store is the default file; otherwise empty',
  },
  {
    name: 'HOLDFAST_REDIS_LAYOUT',
    meaning: 'tells a nested `holdfast` how the outer one uses Redis; set it to `mixed` while you change stores',
  },
  {
    name: 'HOLDFAST_JOB_LEASE',
    meaning: 'jobs only: an ID with which a nested `holdfast` refuses to take the key of its own job',
  },
  { name: 'HOLDFAST_PLANNED_AT', meaning: '`cron` only: the planned time, such as `2026-03-04T01:30:00.000Z`' },
  { name: 'HOLDFAST_ATTEMPT', meaning: '`cron` only: the number of the attempt, counted from 1 across all hosts' },
  { name: 'HOLDFAST_OUTCOME', meaning: 'hooks of `cron` only: `succeeded`, `failed`, `lost`, `unknown` or `missed`' },
  { name: 'HOLDFAST_EXIT_CODE', meaning: 'hooks of `cron` only: the exit code of the run, if it is known' },
  { name: 'HOLDFAST_RAN_ON', meaning: '`cron --on-failure` only: the label of the process that ran the job' },
  { name: 'HOLDFAST_MISSED_COUNT', meaning: 'hooks of `cron` only: how many times were missed, up to the planned one' },
  { name: 'HOLDFAST_SUMMARY', meaning: '`cron --on-failure` only: the exit status, or the name and code of the error' },
  { name: 'HOLDFAST_TRIGGERED', meaning: 'hooks of `cron` only: `1` if the run or miss is that of a trigger' },
  { name: 'HOLDFAST_UNCONFIRMED', meaning: '`cron --on-failure` only: `1` if the store could not confirm the failure' },
  { name: 'HOLDFAST_TREE', meaning: "an ID that holdfast uses to find the command's descendants" },
]

export const FILES: readonly Variable[] = [
  { name: '$XDG_STATE_HOME/holdfast/leases.db', meaning: 'the default lease file' },
  { name: '~/.local/state/holdfast/leases.db', meaning: 'the default lease file if `XDG_STATE_HOME` is not set' },
]
