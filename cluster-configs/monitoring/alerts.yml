# Alert rules for Prometheus. docs/reference/metrics.md says what each metric means; alerts-test.yml tests the rules:
#   promtool test rules alerts-test.yml
groups:
  - name: coterie
    rules:
      - alert: CoterieNodeDown
        expr: up{job="coterie"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "The agent or its console is down. Start it again, or replace the node: docs/operations/recovery.md#replace-a-node"

      - alert: CoterieNoLeader
        expr: max by (job) (coterie_raft_has_leader) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "the cluster has no leader"
          description: "Nothing can be put, reserved or started. See docs/operations/recovery.md#no-quorum"

      - alert: CoterieNoSpareVoter
        # A node without a leader may be cut off, and then counts too few voters.
        expr: >-
          (min by (job) (coterie_tolerated_failures and coterie_raft_has_leader == 1) == 0
          or max by (job) (coterie_voters_alive) <= max by (job) (coterie_voters_needed))
          and max by (job) (coterie_voters) > 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "the next loss of a voter stops the cluster"
          description: "coterie members shows the voters that are down or unhealthy. Repair them, or replace them: docs/operations/recovery.md#replace-a-node"

      - alert: CoterieProblems
        expr: max by (job) (coterie_problems{severity="problem"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the cluster lists {{ $value }} problems"
          description: "coterie status names each with its remedy. See docs/operations/monitoring.md"

      - alert: CoterieFenced
        expr: coterie_raft_role{role="fenced"} == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is fenced"
          description: "Its data no longer belong to the cluster. See docs/operations/recovery.md#a-fenced-node"

      - alert: CoterieLeaderChanges
        expr: max by (job) (increase(coterie_raft_leader_changes_total[15m])) > 4
        labels: {severity: warning}
        annotations:
          summary: "the cluster had {{ $value | humanize }} new leaders within 15 minutes"
          description: "The leader is too slow for its voters: look at disks, load and network. See docs/reference/metrics.md#the-cluster"

      - alert: CoterieSlowDisk
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(coterie_disk_sync_duration_seconds_bucket[5m]))) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} for a sync"
          description: "Every change waits for the disks of a majority. See docs/reference/metrics.md#the-log-and-the-disk"

      - alert: CoterieSlowCommits
        expr: histogram_quantile(0.99, sum by (job, le) (rate(coterie_raft_commit_duration_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "a change takes {{ $value | humanizeDuration }} until it is committed"
          description: "Compare the disks; if they are fast, it is the network. See docs/reference/metrics.md#the-log-and-the-disk"

      - alert: CoterieDiskFailed
        expr: coterie_disk_failed == 1
        labels: {severity: critical}
        annotations:
          summary: "the disk of {{ $labels.instance }} failed"
          description: "The node writes nothing more. Look at the disk, then restart the agent or replace the node."

      - alert: CoterieDiskSpace
        expr: coterie_disk_free_bytes / coterie_disk_size_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the disk of {{ $labels.instance }} has {{ $value | humanizePercentage }} left"
          description: "A node with a full disk accepts nothing. Make room."

      - alert: CoterieQueuesFull
        expr: max by (job) (coterie_queue_memory_bytes) / max by (job) (coterie_queue_memory_limit_bytes) > 0.8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the queues have used {{ $value | humanizePercentage }} of their memory"
          description: "At the limit, puts are refused. See docs/operations/troubleshooting.md#full-queues"

      - alert: CoterieQueueStuck
        expr: max by (job) (coterie_queue_jobs{state="ready"}) > 0 and sum by (job) (increase(coterie_queue_reservations_total[10m])) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} jobs wait, and no worker takes them"
          description: "Start workers, or look why they stand still. See docs/reference/metrics.md#queues"

      - alert: CoterieBuriedJobs
        expr: max by (job) (coterie_queue_jobs{state="buried"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} jobs are buried"
          description: "They failed for good. Look with: coterie queue peek TUBE --state buried"

      - alert: CoteriePodsFailed
        expr: max by (job) (coterie_pods{phase="failed"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} pods have failed"
          description: "Look with: coterie get pods"

      - alert: CoterieOverloaded
        expr: coterie_loop_longest_turn_seconds > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the event loop of {{ $labels.instance }} was busy for {{ $value | humanizeDuration }}"
          description: "The host is overloaded. A leader that is silent for longer loses its office."
