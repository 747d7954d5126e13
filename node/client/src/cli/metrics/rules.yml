# Alerts for a fleet of Longshore. Print them with `longshore metrics rules`.
# Each "for" is longer than a failover takes, so that a failover alone raises no alert.
groups:
  - name: longshore
    rules:
      - alert: LongshoreNodeDown
        expr: up{job="longshore"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.instance }} does not answer"
          description: "Start it again, or remove it with `longshore node rm {{ $labels.instance }}`."
      - alert: LongshoreEngineDown
        expr: longshore_engine_up == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The Docker engine of {{ $labels.instance }} does not answer"
          description: "See `longshore health` and the log of Docker on that host."
      - alert: LongshoreGroupsWithoutLeader
        expr: longshore_groups_without_leader > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} groups on {{ $labels.instance }} have no leader, and serve no requests"
          description: "Bring the missing nodes back. If that is not possible, see `longshore recover plan`."
      - alert: LongshoreNoVoterToSpare
        expr: min(longshore_voters_spare) <= 0 and on() count(up{job="longshore"}) >= 3
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "If one more node fails, some groups stop"
          description: "Bring the missing nodes back, or add others; `longshore health` names them."
      - alert: LongshoreLeadersChange
        expr: sum(increase(longshore_elections_total[15m])) > 3 * sum(longshore_groups{role="leader"})
        labels: { severity: warning }
        annotations:
          summary: "Groups elect new leaders again and again"
          description: "Look for slow disks and a bad network: longshore_log_sync_duration_seconds and longshore_peer_rtt_seconds."
      - alert: LongshoreSlowLog
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(longshore_log_sync_duration_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} is slow: one write in a hundred takes longer than 0.1 s"
          description: "Move the state directory to a faster disk, or keep other work away from it."
      - alert: LongshoreDiskFills
        expr: >-
          longshore_disk_free_bytes / longshore_disk_size_bytes < 0.1
          or predict_linear(longshore_disk_free_bytes[6h], 86400) < 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} ({{ $labels.disk }}) is almost full, or will be within a day"
          description: "Delete images that nobody needs, or make the disk larger."
      - alert: LongshoreOperationsFail
        expr: >-
          sum(increase(longshore_operations_total{outcome="failed"}[15m])) > 5
          and sum(increase(longshore_operations_total{outcome="failed"}[15m]))
          > 0.1 * sum(increase(longshore_operations_total{outcome=~"succeeded|failed"}[15m]))
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "More than a tenth of the operations fail"
          description: "`longshore op ls` lists them, and longshore_operation_errors_total has the reasons."
      - alert: LongshoreRunShort
        expr: max by (run) (longshore_run_copies_running) < max by (run) (longshore_run_copies_wanted)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Run {{ $labels.run }} has only {{ $value }} running copies"
          description: "`longshore op runs` says why copies are missing."
      - alert: LongshoreScaleBlind
        expr: min by (run) (longshore_run_scale_blind) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The load of run {{ $labels.run }} is unknown, so it does not scale down"
          description: "`longshore scale explain {{ $labels.run }}` says what is missing."
      - alert: LongshoreNotMirrored
        expr: max by (project) (longshore_mirror_in_sync) < max by (project) (longshore_mirror_wanted)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Project {{ $labels.project }} is not mirrored, so the death of its host would lose writes"
          description: "`longshore status` says why."
      - alert: LongshoreMirrorCannotTakeOver
        expr: >-
          max by (project) (longshore_mirror_failover_ready) < max by (project) (longshore_mirror_failover_wanted)
          and max by (project) (longshore_mirror_in_sync) == max by (project) (longshore_mirror_wanted)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Project {{ $labels.project }} is mirrored, but would not fail over by itself"
          description: "`longshore status` says why."
      - alert: LongshoreImageCannotGrow
        expr: longshore_mirror_image_cannot_grow > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The mirrored image of {{ $labels.project }} on {{ $labels.instance }} is filling up, and cannot grow"
          description: "`longshore status` says why."
      - alert: LongshoreFailoversRepeat
        expr: sum(increase(longshore_mirror_failovers_total{trigger="automatic"}[1h])) > 2.5 * sum(max by (project) (longshore_mirror_wanted))
        labels: { severity: warning }
        annotations:
          summary: "Mirrored projects fail over again and again"
          description: "`longshore events` names the hosts. If they are only silent for a while, raise `failover.wait`."
      - alert: LongshoreSeriesDropped
        expr: sum by (instance) (increase(longshore_dropped_series_total[5m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has more containers than its metrics can show"
          description: "Set `containers = \"runs\"` under `[metrics]` in its longshore.toml, or run fewer containers there."
      - alert: LongshoreHealthLow
        expr: longshore_health_score < 70
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is unhealthy: {{ $labels.component }}"
          description: "`longshore health` says what to do."
