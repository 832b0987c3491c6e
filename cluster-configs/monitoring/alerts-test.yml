# Tests of alerts.yml: promtool test rules alerts-test.yml
# Each alert fires on a history that calls for it, and stays silent on one that does not.
rule_files:
  - alerts.yml

evaluation_interval: 15s

tests:
  - name: a healthy cluster is silent
    interval: 15s
    input_series:
      - {series: 'up{job="coterie",instance="a"}', values: "1x100"}
      - {series: 'coterie_raft_has_leader{job="coterie",instance="a"}', values: "1x100"}
      - {series: 'coterie_raft_role{job="coterie",instance="a",role="fenced"}', values: "0x100"}
      - {series: 'coterie_voters{job="coterie",instance="a"}', values: "3x100"}
      - {series: 'coterie_voters_alive{job="coterie",instance="a"}', values: "3x100"}
      - {series: 'coterie_voters_needed{job="coterie",instance="a"}', values: "2x100"}
      - {series: 'coterie_raft_leader_changes_total{job="coterie",instance="a"}', values: "1x100"}
      - {series: 'coterie_disk_sync_duration_seconds_bucket{job="coterie",instance="a",le="0.008"}', values: "0+100x100"}
      - {series: 'coterie_disk_sync_duration_seconds_bucket{job="coterie",instance="a",le="+Inf"}', values: "0+100x100"}
      - {series: 'coterie_raft_commit_duration_seconds_bucket{job="coterie",instance="a",le="0.016"}', values: "0+100x100"}
      - {series: 'coterie_raft_commit_duration_seconds_bucket{job="coterie",instance="a",le="+Inf"}', values: "0+100x100"}
      - {series: 'coterie_disk_failed{job="coterie",instance="a"}', values: "0x100"}
      - {series: 'coterie_disk_free_bytes{job="coterie",instance="a"}', values: "50x100"}
      - {series: 'coterie_disk_size_bytes{job="coterie",instance="a"}', values: "100x100"}
      - {series: 'coterie_queue_memory_bytes{job="coterie",instance="a"}', values: "10x100"}
      - {series: 'coterie_queue_memory_limit_bytes{job="coterie",instance="a"}', values: "100x100"}
      - {series: 'coterie_queue_jobs{job="coterie",instance="a",state="ready"}', values: "5x100"}
      - {series: 'coterie_queue_jobs{job="coterie",instance="a",state="buried"}', values: "0x100"}
      - {series: 'coterie_queue_reservations_total{job="coterie",instance="a"}', values: "0+10x100"}
      - {series: 'coterie_pods{job="coterie",instance="a",phase="failed"}', values: "0x100"}
      - {series: 'coterie_loop_longest_turn_seconds{job="coterie",instance="a"}', values: "0.01x100"}
    promql_expr_test:
      - {expr: 'ALERTS', eval_time: 20m, exp_samples: []}

  - name: a host is gone and with it the spare voter
    interval: 15s
    input_series:
      - {series: 'up{job="coterie",instance="a"}', values: "1x100"}
      - {series: 'up{job="coterie",instance="b"}', values: "1 1 0x98"}
      - {series: 'coterie_voters{job="coterie",instance="a"}', values: "3x100"}
      - {series: 'coterie_voters_alive{job="coterie",instance="a"}', values: "3 3 2x98"}
      - {series: 'coterie_voters_needed{job="coterie",instance="a"}', values: "2x100"}
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 1m
        exp_samples: []
      - expr: 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="CoterieNodeDown",instance="b"}', value: 1}
          - {labels: '{alertname="CoterieNoSpareVoter"}', value: 1}

  - name: a voter is alive but unhealthy, after a learner was cut off
    interval: 15s
    input_series:
      - {series: 'coterie_voters{job="coterie",instance="a"}', values: "3x100"}
      - {series: 'coterie_voters_alive{job="coterie",instance="a"}', values: "3x100"}
      - {series: 'coterie_voters_needed{job="coterie",instance="a"}', values: "2x100"}
      - {series: 'coterie_raft_has_leader{job="coterie",instance="a"}', values: "1x100"}
      - {series: 'coterie_raft_has_leader{job="coterie",instance="d"}', values: "0x100"}
      - {series: 'coterie_tolerated_failures{job="coterie",instance="a"}', values: "1x40 0x60"}
      - {series: 'coterie_tolerated_failures{job="coterie",instance="d"}', values: "0x100"}
      - {series: 'coterie_problems{job="coterie",instance="a",severity="problem"}', values: "0x40 1x60"}
      - {series: 'coterie_problems{job="coterie",instance="a",severity="notice"}', values: "1x100"}
    promql_expr_test:
      - {expr: 'ALERTS', eval_time: 9m, exp_samples: []}
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="CoterieNoSpareVoter"}', value: 1}
          - {labels: '{alertname="CoterieProblems"}', value: 1}

  - name: a single node has no spare voter and needs none
    interval: 15s
    input_series:
      - {series: 'coterie_voters{job="coterie",instance="a"}', values: "1x100"}
      - {series: 'coterie_voters_alive{job="coterie",instance="a"}', values: "1x100"}
      - {series: 'coterie_voters_needed{job="coterie",instance="a"}', values: "1x100"}
    alert_rule_test:
      - {alertname: CoterieNoSpareVoter, eval_time: 10m, exp_alerts: []}

  - name: no leader, on no node
    interval: 15s
    input_series:
      - {series: 'coterie_raft_has_leader{job="coterie",instance="a"}', values: "1 1 0x98"}
      - {series: 'coterie_raft_has_leader{job="coterie",instance="b"}', values: "1 1 1 1 0x96"}
    alert_rule_test:
      - {alertname: CoterieNoLeader, eval_time: 1m, exp_alerts: []}
      - alertname: CoterieNoLeader
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, job: coterie}
            exp_annotations:
              summary: the cluster has no leader
              description: "Nothing can be put, reserved or started. See docs/operations/recovery.md#no-quorum"

  - name: a node is fenced and its disk failed
    interval: 15s
    input_series:
      - {series: 'coterie_raft_role{job="coterie",instance="a",role="fenced"}', values: "0 0 1x98"}
      - {series: 'coterie_disk_failed{job="coterie",instance="b"}', values: "0 0 1x98"}
    promql_expr_test:
      - expr: 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="CoterieFenced",instance="a"}', value: 1}
          - {labels: '{alertname="CoterieDiskFailed",instance="b"}', value: 1}

  - name: slow disks, slow commits and one leader after the other
    interval: 15s
    input_series:
      - {series: 'coterie_disk_sync_duration_seconds_bucket{job="coterie",instance="a",le="0.064"}', values: "0x120"}
      - {series: 'coterie_disk_sync_duration_seconds_bucket{job="coterie",instance="a",le="0.128"}', values: "0+10x120"}
      - {series: 'coterie_disk_sync_duration_seconds_bucket{job="coterie",instance="a",le="+Inf"}', values: "0+10x120"}
      - {series: 'coterie_raft_commit_duration_seconds_bucket{job="coterie",instance="a",le="0.128"}', values: "0x120"}
      - {series: 'coterie_raft_commit_duration_seconds_bucket{job="coterie",instance="a",le="0.256"}', values: "0+10x120"}
      - {series: 'coterie_raft_commit_duration_seconds_bucket{job="coterie",instance="a",le="+Inf"}', values: "0+10x120"}
      - {series: 'coterie_raft_leader_changes_total{job="coterie",instance="a"}', values: "1+0.2x120"}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="CoterieSlowDisk"}', value: 1}
          - {labels: '{alertname="CoterieSlowCommits"}', value: 1}
          - {labels: '{alertname="CoterieLeaderChanges"}', value: 1}

  - name: no room on the disk and in the queues
    interval: 15s
    input_series:
      - {series: 'coterie_disk_free_bytes{job="coterie",instance="a"}', values: "5x100"}
      - {series: 'coterie_disk_size_bytes{job="coterie",instance="a"}', values: "100x100"}
      - {series: 'coterie_queue_memory_bytes{job="coterie",instance="a"}', values: "85x100"}
      - {series: 'coterie_queue_memory_limit_bytes{job="coterie",instance="a"}', values: "100x100"}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="CoterieDiskSpace"}', value: 1}
          - {labels: '{alertname="CoterieQueuesFull"}', value: 1}

  - name: work that nobody does, work that failed, and a host without time
    interval: 15s
    input_series:
      - {series: 'coterie_queue_jobs{job="coterie",instance="a",state="ready"}', values: "7x120"}
      - {series: 'coterie_queue_jobs{job="coterie",instance="a",state="buried"}', values: "2x120"}
      - {series: 'coterie_queue_reservations_total{job="coterie",instance="a"}', values: "50x120"}
      - {series: 'coterie_pods{job="coterie",instance="a",phase="failed"}', values: "1x120"}
      - {series: 'coterie_loop_longest_turn_seconds{job="coterie",instance="a"}', values: "0.8x120"}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="CoterieQueueStuck"}', value: 1}
          - {labels: '{alertname="CoterieBuriedJobs"}', value: 1}
          - {labels: '{alertname="CoteriePodsFailed"}', value: 1}
          - {labels: '{alertname="CoterieOverloaded"}', value: 1}
