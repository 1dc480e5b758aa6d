groups:
  - name: holdfast
    rules:
      - alert: LeaseLost
        expr: increase(holdfast_lease_lost_total{reason!="closed"}[1h]) > 0 or holdfast_last_run_outcome{outcome="lost"} == 1
        annotations:
          summary: A lease was lost on {{ $labels.instance }}, so its work may be incomplete.
      - alert: HeartbeatSlow
        expr: histogram_quantile(0.99, sum by (job, le) (rate(holdfast_heartbeat_ttl_ratio_bucket[5m]))) > 0.1
        # Longer than the range, so that one slow renewal cannot fire it.
        for: 10m
        annotations:
          summary: The heartbeat p99 of {{ $labels.job }} exceeds a tenth of the TTL. Run holdfast tune.
      - alert: WaitingLong
        expr: histogram_quantile(0.9, sum by (job, le) (rate(holdfast_acquire_wait_seconds_bucket[15m]))) > 60
        for: 15m
        annotations:
          summary: A tenth of the acquisitions of {{ $labels.job }} wait for more than a minute.
      - alert: StoreUnavailable
        expr: increase(holdfast_acquire_attempts_total{outcome="unavailable"}[10m]) > 0
        for: 10m
        annotations:
          summary: Acquisitions on {{ $labels.instance }} keep failing. Run holdfast doctor.

  # Replace "leader" with the key of your election, or remove this group.
  - name: holdfast-election
    rules:
      # Also fires if every candidate is down.
      - alert: NoLeader
        expr: absent(holdfast_leases_held{key="leader"} > 0)
        for: 2m
        annotations:
          summary: No process is the leader.

  # Collect the output of `holdfast jobs --metrics` on a host that runs no job, or remove this group.
  - name: holdfast-jobs
    rules:
      # Together, these two follow the rule of `holdfast jobs --check`.
      # The store decides. A replica can be one run behind it, so without the store's gauges every replica must agree.
      - alert: JobOverdue
        expr: >-
          max by (key) (holdfast_job_overdue and holdfast_job_failed) == 1
          or min by (key) (holdfast_job_overdue) == 1
        for: 2m
        annotations:
          summary: The job {{ $labels.key }} is overdue. Run holdfast history.
      # holdfast_job_failed also reports a failure that is still being retried. The library's gauge waits until no
      # attempt is left.
      - alert: JobFailed
        expr: >-
          max by (key) (holdfast_job_failed) == 1
          or min by (key) (holdfast_job_last_run_failed) == 1
        # A single replica's gauge is absent during a deploy. This setting needs Prometheus 2.42 or later.
        keep_firing_for: 5m
        annotations:
          summary: The job {{ $labels.key }} has failed, is absent or cannot be monitored. Run holdfast jobs --check.
      # A paused job is neither failed nor overdue, so only this rule notices a forgotten pause.
      - alert: JobPausedLong
        expr: max by (key) (holdfast_job_paused) == 1
        for: 1d
        annotations:
          summary: The job {{ $labels.key }} has been paused for a day. Run holdfast history.
      - alert: JobsUnmonitored
        expr: absent(holdfast_job_failed)
        for: 10m
        annotations:
          summary: No job is reported. The metrics are not collected, or holdfast cannot read the store.

  # Needs `holdfast cron --file` with --metrics-listen.
  - name: holdfast-crontab
    rules:
      # The previous jobs still run, but the next process may refuse to start.
      - alert: CrontabRefused
        expr: holdfast_crontab_last_reload_successful == 0
        for: 5m
        annotations:
          summary: The crontab {{ $labels.file }} was not reloaded on {{ $labels.instance }}. The log gives the reason.

  # Replace "nightly" with the name of your --metrics-file, or remove this group.
  - name: holdfast-cron
    rules:
      # Also fires if the job was skipped because the key was held.
      - alert: JobNotDone
        expr: time() - holdfast_last_success_timestamp_seconds{file="nightly"} > 26 * 3600
        annotations:
          summary: The job {{ $labels.file }} has not completed for 26 hours.
      - alert: JobNeverSeen
        expr: absent(holdfast_last_success_timestamp_seconds{file="nightly"})
        annotations:
          summary: The job {{ $labels.file }} has written no metrics.
