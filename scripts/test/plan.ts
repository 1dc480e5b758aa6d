/** Which test files CI runs, and how they share the cores. Paths are relative to `test/`. */

const matcher = (patterns: readonly RegExp[]) => (file: string) => patterns.some((pattern) => pattern.test(file))

/** `npm test` and CI leave these out to stay within 20 minutes. Most cover further setups of a tested feature. */
export const isSlow = matcher([
  /^unit\/(?:jobs\/health|patterns\/latency|quorum\/races|simulation\/schedules)\./,
  /^local\/cli\/(?:cron-limits|inaccessible-store|simulate|torture|usage|watch)\./,
  /^local\/(?:cases\/leak|conformance\/writing-a-store|sqlite\/(?:other-platforms|turns))\./,
  /^package\/(?:executable|frameworks|install|sqlite-driver)\./,
  /^matrix\/(?!mysql\.)/,
  /^compat\/(?:cli-patterns|dynamodb|kubernetes|mongodb|mysql|quorum-races|zookeeper)\./,
  /^integration\/.*\/torture-service\./,
  /^integration\/(?:dynamodb|etcd|fencing|mysql|postgres|quorum|zookeeper)\/cli\./,
  /^integration\/all-stores\/(?:bench|blocked-calls|crontab-fleet|doctor|hung-at-the-end|in-application)\./,
  /^integration\/all-stores\/(?:job-health|read-write|record-reads)\./,
  /^integration\/mysql\/(?:cli-tls|cut-off-primary|patterns|quorum|semi-synchronous|table-failover)\./,
  /^integration\/redis\/(?:cli-drivers|cli-errors|cli-tls|client-options|cluster-changes|connection-errors)\./,
  /^integration\/redis\/(?:cli-listing|cli-restart|hosted-conformance|leaks|setups)\./,
  /^integration\/(?:dynamodb\/conformance|etcd\/auth|kubernetes\/access|mongodb\/(?:failover|sharded|standalone))\./,
  /^integration\/(?:fencing\/paused-holder|postgres\/hosted|quorum\/cli-concurrent|zookeeper\/(?:ensemble|growth))\./,
  /^integration\/(?:all-stores\/lasting-refusals|kubernetes\/conformance)\./,
  /^integration\/torture\/(?:command|partitions(?:-all)?|swarm-control)\./,
  /^system\/(?:cli\/(?:completion|interactive|metrics-file)|examples\/(?:github|systemd-cron))\./,
  /^system\/(?:metrics\/docs|sqlite\/foreign-clock)\./,
  /^simulation\/(?:calendar|cas|every-order|handoff|schedules|workloads)\./,
])

/** CI runs part of each of these, as `test/support/host/sample.ts` tells them. The slow tier runs them whole. */
export const isSampled = matcher([
  /^compat\/(?:cli|etcd|postgres|redis|sqlite)\./,
  /^integration\/all-stores\/(?:distant-patterns|docs|heartbeat-thread|jobs)\./,
  /^integration\/etcd\/conformance\./,
  /^matrix\/mysql\./,
  /^package\/(?:bundled-application|tarball)\./,
  /^simulation\/(?:job-health|mutants)\./,
])

/** Long files start first, so that none is left running alone at the end. */
export const isLong = matcher([
  /^(?:package|matrix)\//,
  /\/(?:docs|table|leak|exit-codes|metrics-file|latency|distant-patterns|heartbeat-thread)\.test/,
  /^compat\/(?:cli|redis|mysql)/,
])

/** These require a steady load to be served, or a process to be ended, by a deadline. They run last, one per core. */
export const hasDeadlines = matcher([
  /^integration\/.*(?:torture-service|heartbeat-thread|distant-patterns|blocked-calls|swarm)\./,
  /^system\/cli\/(?:loss|watchdog|watchdog-faults)\./,
  /^matrix\/runtimes\/run\./,
])

/** No delay can fail these, so they run at the lowest priority, in the CPU time that the files above leave. */
export const isPatient = matcher([/^simulation\//, /^compat\/declarations\./, /^package\/(?:api-docs|cli-bundle)\./])
