# Tests of `longshore metrics rules`, for `promtool test rules`. One sample a minute.
rule_files: [rules.yml]
evaluation_interval: 1m
tests:
  - name: a dead node, and one that only restarts
    interval: 1m
    input_series:
      - series: 'up{job="longshore", instance="ash"}'
        values: '1x20'
      - series: 'up{job="longshore", instance="birch"}'
        values: '1x5 0x15'
      - series: 'up{job="longshore", instance="cedar"}'
        values: '1x5 0 1x14'
    alert_rule_test:
      - { eval_time: 7m, alertname: LongshoreNodeDown, exp_alerts: [] }
      - eval_time: 9m
        alertname: LongshoreNodeDown
        exp_alerts:
          - exp_labels: { severity: warning, job: longshore, instance: birch }
            exp_annotations:
              summary: "Node birch does not answer"
              description: "Start it again, or remove it with `longshore node rm birch`."

  - name: an engine that stops, and a restart of another one
    interval: 1m
    input_series:
      - series: 'longshore_engine_up{instance="ash"}'
        values: '1x3 0 1x10'
      - series: 'longshore_engine_up{instance="birch"}'
        values: '1x3 0x10'
    alert_rule_test:
      - eval_time: 8m
        alertname: LongshoreEngineDown
        exp_alerts:
          - exp_labels: { severity: warning, instance: birch }
            exp_annotations:
              summary: "The Docker engine of birch does not answer"
              description: "See `longshore health` and the log of Docker on that host."

  - name: groups that lose their leader, and a failover
    interval: 15s
    input_series:
      - series: 'longshore_groups_without_leader{instance="ash"}'
        values: '0x4 11 0x20'
      - series: 'longshore_groups_without_leader{instance="birch"}'
        values: '0x4 3x20'
    alert_rule_test:
      - eval_time: 4m
        alertname: LongshoreGroupsWithoutLeader
        exp_alerts:
          - exp_labels: { severity: critical, instance: birch }
            exp_annotations:
              summary: "3 groups on birch have no leader, and serve no requests"
              description: "Bring the missing nodes back. If that is not possible, see `longshore recover plan`."

  - name: three nodes of which one is missing
    interval: 1m
    input_series:
      - series: 'up{job="longshore", instance="ash"}'
        values: '1x30'
      - series: 'up{job="longshore", instance="birch"}'
        values: '1x30'
      - series: 'up{job="longshore", instance="cedar"}'
        values: '0x30'
      - series: 'longshore_voters_spare{instance="ash"}'
        values: '1x5 0x25'
      - series: 'longshore_voters_spare{instance="birch"}'
        values: '1x30'
    alert_rule_test:
      - { eval_time: 10m, alertname: LongshoreNoVoterToSpare, exp_alerts: [] }
      - eval_time: 17m
        alertname: LongshoreNoVoterToSpare
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "If one more node fails, some groups stop"
              description: "Bring the missing nodes back, or add others; `longshore health` names them."

  - name: a fleet of one never has a voter to spare
    interval: 1m
    input_series:
      - series: 'up{job="longshore", instance="ash"}'
        values: '1x30'
      - series: 'longshore_voters_spare{instance="ash"}'
        values: '0x30'
    alert_rule_test:
      - { eval_time: 20m, alertname: LongshoreNoVoterToSpare, exp_alerts: [] }

  - name: one failover of every group, and elections without end
    interval: 1m
    input_series:
      - series: 'longshore_groups{instance="ash", role="leader"}'
        values: '10x60'
      - series: 'longshore_elections_total{instance="ash"}'
        values: '10x20 20x19 25+5x20'
    alert_rule_test:
      - { eval_time: 25m, alertname: LongshoreLeadersChange, exp_alerts: [] }
      - eval_time: 55m
        alertname: LongshoreLeadersChange
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "Groups elect new leaders again and again"
              description: "Look for slow disks and a bad network: longshore_log_sync_duration_seconds and longshore_peer_rtt_seconds."

  - name: one slow disk of two
    interval: 1m
    input_series:
      - series: 'longshore_log_sync_duration_seconds_bucket{instance="ash", le="0.1"}'
        values: '0+100x30'
      - series: 'longshore_log_sync_duration_seconds_bucket{instance="ash", le="+Inf"}'
        values: '0+100x30'
      - series: 'longshore_log_sync_duration_seconds_bucket{instance="birch", le="0.1"}'
        values: '0+90x30'
      - series: 'longshore_log_sync_duration_seconds_bucket{instance="birch", le="0.5"}'
        values: '0+100x30'
      - series: 'longshore_log_sync_duration_seconds_bucket{instance="birch", le="+Inf"}'
        values: '0+100x30'
    alert_rule_test:
      - eval_time: 25m
        alertname: LongshoreSlowLog
        exp_alerts:
          - exp_labels: { severity: warning, instance: birch }
            exp_annotations:
              summary: "The disk of birch is slow: one write in a hundred takes longer than 0.1 s"
              description: "Move the state directory to a faster disk, or keep other work away from it."

  - name: a disk that is full in ten hours, and one that is half full
    interval: 5m
    input_series:
      - series: 'longshore_disk_free_bytes{instance="ash", disk="engine"}'
        values: '1600-10x100'
      - series: 'longshore_disk_size_bytes{instance="ash", disk="engine"}'
        values: '2000x100'
      - series: 'longshore_disk_free_bytes{instance="birch", disk="data"}'
        values: '1000x100'
      - series: 'longshore_disk_size_bytes{instance="birch", disk="data"}'
        values: '2000x100'
    alert_rule_test:
      - eval_time: 4h
        alertname: LongshoreDiskFills
        exp_alerts:
          - exp_labels: { severity: warning, instance: ash, disk: engine }
            exp_annotations:
              summary: "The disk of ash (engine) is almost full, or will be within a day"
              description: "Delete images that nobody needs, or make the disk larger."

  - name: a night without load, twenty cancelled operations, and then a quarter fails
    interval: 1m
    input_series:
      - series: 'longshore_operations_total{instance="ash", action="pull", outcome="succeeded"}'
        values: '7x60 7+3x60'
      - series: 'longshore_operations_total{instance="ash", action="pull", outcome="failed"}'
        values: '1x60 1+1x60'
      - series: 'longshore_operations_total{instance="ash", action="pull", outcome="cancelled"}'
        values: '0x30 20x90'
    alert_rule_test:
      - { eval_time: 40m, alertname: LongshoreOperationsFail, exp_alerts: [] }
      - eval_time: 90m
        alertname: LongshoreOperationsFail
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "More than a tenth of the operations fail"
              description: "`longshore op ls` lists them, and longshore_operation_errors_total has the reasons."

  - name: a node with 600 containers, and one with 20
    interval: 1m
    input_series:
      - series: 'longshore_dropped_series_total{instance="ash", family="longshore_container_memory_bytes"}'
        values: '0+400x30'
      - series: 'longshore_dropped_series_total{instance="birch", family="longshore_container_memory_bytes"}'
        values: '0x30'
    alert_rule_test:
      - { eval_time: 8m, alertname: LongshoreSeriesDropped, exp_alerts: [] }
      - eval_time: 15m
        alertname: LongshoreSeriesDropped
        exp_alerts:
          - exp_labels: { severity: warning, instance: ash }
            exp_annotations:
              summary: "ash has more containers than its metrics can show"
              description: "Set `containers = \"runs\"` under `[metrics]` in its longshore.toml, or run fewer containers there."

  - name: a part of a node is unhealthy, and another one degraded
    interval: 1m
    input_series:
      - series: 'longshore_health_score{instance="ash", component="engine"}'
        values: '60x30'
      - series: 'longshore_health_score{instance="ash", component="disk"}'
        values: '85x30'
    alert_rule_test:
      - { eval_time: 5m, alertname: LongshoreHealthLow, exp_alerts: [] }
      - eval_time: 15m
        alertname: LongshoreHealthLow
        exp_alerts:
          - exp_labels: { severity: warning, instance: ash, component: engine }
            exp_annotations:
              summary: "ash is unhealthy: engine"
              description: "`longshore health` says what to do."

  - name: a run that lacks a copy, and one that replaces it at once
    interval: 1m
    input_series:
      - series: 'longshore_run_copies_wanted{instance="ash", run="web"}'
        values: '3x20'
      - series: 'longshore_run_copies_running{instance="ash", run="web"}'
        values: '3x3 2x17'
      - series: 'longshore_run_copies_wanted{instance="birch", run="db"}'
        values: '1x20'
      - series: 'longshore_run_copies_running{instance="birch", run="db"}'
        values: '1x3 0x1 1x14'
    alert_rule_test:
      - { eval_time: 7m, alertname: LongshoreRunShort, exp_alerts: [] }
      - eval_time: 10m
        alertname: LongshoreRunShort
        exp_alerts:
          - exp_labels: { severity: warning, run: web }
            exp_annotations:
              summary: "Run web has only 2 running copies"
              description: "`longshore op runs` says why copies are missing."

  - name: a run whose load is unknown, and one whose new copies warm up
    interval: 1m
    input_series:
      - series: 'longshore_run_scale_blind{instance="alder", run="web"}'
        values: '0x2 1x15'
      - series: 'longshore_run_scale_blind{instance="alder", run="warming-up"}'
        values: '0x2 1x4 0x10'
    alert_rule_test:
      - { eval_time: 7m, alertname: LongshoreScaleBlind, exp_alerts: [] }
      - eval_time: 14m
        alertname: LongshoreScaleBlind
        exp_alerts:
          - exp_labels: { severity: warning, run: web }
            exp_annotations:
              summary: "The load of run web is unknown, so it does not scale down"
              description: "`longshore scale explain web` says what is missing."

  - name: a project without its mirror, one that has failed over, and one that would not
    interval: 1m
    input_series:
      - series: 'longshore_mirror_wanted{instance="ash", project="shop"}'
        values: '1x23'
      - series: 'longshore_mirror_in_sync{instance="ash", project="shop"}'
        values: '1x2 0x20'
      - series: 'longshore_mirror_failover_wanted{instance="ash", project="shop"}'
        values: '1x23'
      - series: 'longshore_mirror_failover_ready{instance="ash", project="shop"}'
        values: '1x2 0x20'
      - series: 'longshore_mirror_wanted{instance="ash", project="moved"}'
        values: '1x23'
      - series: 'longshore_mirror_in_sync{instance="ash", project="moved"}'
        values: '1x2 0x3 1x16'
      - series: 'longshore_mirror_failover_wanted{instance="ash", project="moved"}'
        values: '1x23'
      - series: 'longshore_mirror_failover_ready{instance="ash", project="moved"}'
        values: '1x2 0x4 1x15'
      - series: 'longshore_mirror_wanted{instance="ash", project="wiki"}'
        values: '1x23'
      - series: 'longshore_mirror_in_sync{instance="ash", project="wiki"}'
        values: '1x23'
      - series: 'longshore_mirror_failover_wanted{instance="ash", project="wiki"}'
        values: '1x23'
      - series: 'longshore_mirror_failover_ready{instance="ash", project="wiki"}'
        values: '1x2 0x20'
      - series: 'longshore_mirror_wanted{instance="ash", project="manual"}'
        values: '1x23'
      - series: 'longshore_mirror_in_sync{instance="ash", project="manual"}'
        values: '1x23'
      - series: 'longshore_mirror_failover_wanted{instance="ash", project="manual"}'
        values: '0x23'
      - series: 'longshore_mirror_failover_ready{instance="ash", project="manual"}'
        values: '0x23'
    alert_rule_test:
      - { eval_time: 12m, alertname: LongshoreNotMirrored, exp_alerts: [] }
      - eval_time: 15m
        alertname: LongshoreNotMirrored
        exp_alerts:
          - exp_labels: { severity: warning, project: shop }
            exp_annotations:
              summary: "Project shop is not mirrored, so the death of its host would lose writes"
              description: "`longshore status` says why."
      - eval_time: 15m
        alertname: LongshoreMirrorCannotTakeOver
        exp_alerts:
          - exp_labels: { severity: warning, project: wiki }
            exp_annotations:
              summary: "Project wiki is mirrored, but would not fail over by itself"
              description: "`longshore status` says why."

  - name: an image that cannot grow, and one whose host soon gets room
    interval: 1m
    input_series:
      - series: 'longshore_mirror_image_cannot_grow{instance="ash", project="shop"}'
        values: '0x2 1x10'
      - series: 'longshore_mirror_image_cannot_grow{instance="ash", project="wiki"}'
        values: '0x2 1x2 0x8'
    alert_rule_test:
      - eval_time: 9m
        alertname: LongshoreImageCannotGrow
        exp_alerts:
          - exp_labels: { severity: warning, instance: ash, project: shop }
            exp_annotations:
              summary: "The mirrored image of shop on ash is filling up, and cannot grow"
              description: "`longshore status` says why."

  - name: one dead host with four projects, and then more and more failovers
    interval: 1m
    input_series:
      - series: 'longshore_mirror_wanted{instance="ash", project="_other"}'
        values: '4x40'
      - series: 'longshore_mirror_failovers_total{instance="ash", trigger="automatic"}'
        values: '0x4 4x14 8x4 12x15'
      - series: 'longshore_mirror_failovers_total{instance="ash", trigger="command"}'
        values: '0x4 20x35'
    alert_rule_test:
      - { eval_time: 22m, alertname: LongshoreFailoversRepeat, exp_alerts: [] }
      - eval_time: 30m
        alertname: LongshoreFailoversRepeat
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "Mirrored projects fail over again and again"
              description: "`longshore events` names the hosts. If they are only silent for a while, raise `failover.wait`."
