/** Which test files CI runs, and how they share the cores. Paths are relative to `test/`. */

const matcher = (patterns: readonly RegExp[]) => (file: string) => patterns.some((pattern) => pattern.test(file))

/** `npm test` runs these. With the installation, they must take about two minutes on two slow cores. */
export const isQuick = matcher([
  /^unit\/(?:cases|core|fencing|memory|runtime|testing|util)\//,
  /^unit\/repository\/(?!recipes\.|reference\.|tidy\.)/,
  /^unit\/jobs\/(?:decisions|failed-slots|history|merging|read-ahead|start-races)\./,
  /^unit\/redis\/(?:cluster|protocol|sentinel-discovery|stalled-replies)\./,
  /^unit\/connect\/(?:store-url|thread|thread-deadlines|tls-spellings)\./,
  /^unit\/(?:cli\/watchdog-(?:deadlines|orders)|dashboard\/(?:escaping|handler))\./,
  /^unit\/(?:patterns\/(?:election|once|read-write|semaphore|shutdown)|simulation\/schedules)\./,
  /^local\/(?:cases\/crash|cli\/run|fencing\/sqlite-guard|sqlite\/(?:conformance|take-over))\./,
])

/**
 * CI leaves these out to stay within 45 minutes, so only `npm run test:slow` and a release run them. A file belongs
 * here only if CI has another test of each guarantee that it checks, on the same store and runtime.
 */
export const isSlow = matcher([
  /^unit\/patterns\/latency\./,
  /^local\/cli\/(?:cron-limits|cron-oracle|simulate|torture|usage|watch)\./,
  /^local\/(?:cases\/leak|conformance\/writing-a-store)\./,
  /^package\/(?:frameworks|install|nextjs)\./,
  /^matrix\/mysql-table-/,
  /^(?:matrix\/orms|integration\/postgres\/guides)\./,
  /^matrix\/(?:etcd|etcd-deadlines|guard-faults|pglite|runtimes\/workers)\./,
  /^integration\/(?:fencing|postgres)\/procedures\./,
  /^compat\/quorum-races\./,
  /^integration\/.*\/torture-service\./,
  /^integration\/(?:dynamodb|etcd|fencing|mysql|postgres|quorum|zookeeper)\/cli\./,
  /^integration\/all-stores\/(?:bench|blocked-calls|crontab-fleet|doctor|hung-at-the-end|in-application)\./,
  /^integration\/all-stores\/(?:distribution-sockets|hundreds-of-commands)\./,
  /^integration\/all-stores\/(?:job-health|lasting-refusals|record-reads)\./,
  /^integration\/mysql\/(?:cli-tls|patterns|quorum)\./,
  /^integration\/redis\/(?:cli-drivers|cli-errors|cli-tls|client-options|connection-errors)\./,
  /^integration\/redis\/(?:cli-listing|cli-restart|hosted-conformance|hundreds-of-commands|leaks|setups)\./,
  /^integration\/redis\/(?:plain-key-conformance|procedures)\./,
  /^integration\/(?:etcd\/auth|kubernetes\/access|mongodb\/(?:sharded|standalone))\./,
  /^integration\/(?:postgres\/hosted|quorum\/cli-concurrent|zookeeper\/growth)\./,
  /^integration\/(?:etcd\/stalled-leader|zookeeper\/partitioned-leader)\./,
  /^integration\/torture\/(?:command|exactly-once|partitions-all)\./,
  /^system\/(?:cli\/(?:completion|interactive|metrics-file)|examples\/(?:github|systemd-cron)|metrics\/docs)\./,
  /^system\/metrics\/alerts\./,
  /^simulation\/(?:calendar|every-order|handover|job-mutants)\./,
])

/** CI runs part of each of these, as `test/support/host/sample.ts` tells them. The slow tier runs them whole. */
export const isSampled = matcher([
  /^compat\//,
  /^system\/metrics\/incidents\./,
  /^integration\/all-stores\/(?:check-others|silent-failover|table-long-outage)\./,
  /^integration\/all-stores\/(?:distant-patterns|docs|heartbeat-thread|jobs|listing|read-write|uptime)\./,
  /^integration\/all-stores\/standby-thread\./,
  /^integration\/(?:dynamodb|etcd|postgres|redis)\/conformance\./,
  /^integration\/(?:all-stores\/cas-|etcd\/|redis\/|zookeeper\/)every-step\./,
  /^integration\/(?:mysql|postgres)\/every-step\./,
  /^integration\/redis\/plain-key-deploy\./,
  /^integration\/(?:dashboard\/verdict|zookeeper\/ensemble)\./,
  /^integration\/torture\/swarm\./,
  /^matrix\/(?:mysql|orm-guards)\./,
  /^integration\/fencing\/orms-(?:open-with|settings)\./,
  /^package\/(?:bundled-application|nestjs|orm-types|site|tarball)\./,
  /^simulation\/(?:distribution|job-health|mutants)\./,
  /^integration\/all-stores\/distribution\./,
  /^system\/(?:dashboard\/browser|platforms\/quick-tests)\./,
  /^unit\/jobs\/pacing\./,
])

/** Long files start first, so that none is left running alone at the end. */
export const isLong = matcher([
  /^(?:package|matrix)\//,
  /\/(?:docs|table|leak|exit-codes|metrics-file|latency|distant-patterns|heartbeat-thread|silent-failover)\.test/,
  /^compat\/(?:cli|redis|mysql)/,
])

/** These require a steady load to be served, or a process to be ended, by a deadline. They run last, one per core. */
export const hasDeadlines = matcher([
  /^integration\/.*(?:torture-service|heartbeat-thread|distant-patterns|blocked-calls|hundreds-of-commands)\./,
  /^integration\/all-stores\/standby-thread\./,
  /^integration\/(?:etcd\/half-working|postgres\/pipeline|redis\/stopping-work|all-stores\/silent-failover)\./,
  /^integration\/(?:etcd\/stalled-leader|zookeeper\/partitioned-leader)\./,
  /^integration\/torture\/(?:partitions|swarm|swarm-control)\./,
  /^system\/cli\/(?:loss|watchdog|watchdog-faults|watchdog-notices)\./,
  /^matrix\/(?:etcd-deadlines|runtimes\/run)\./,
  /^compat\/lost-logins\./,
])

/** These start so many processes at once that they need the whole machine. They run alone, at the end. */
export const needsAllCores = matcher([/^integration\/.*\/(?:standby-thread|hundreds-of-commands)\./])

/** No delay can fail these, so they start at once, and run at the lowest priority in the CPU time that is left. */
export const isPatient = matcher([/^simulation\//, /^compat\/declarations\./, /^package\/api-docs\./])

/** The runner's `--stalls` selects these. */
export const mustSurviveStalls = (file: string): boolean => !hasDeadlines(file) && !isPatient(file)
