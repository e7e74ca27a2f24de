# Prometheus alert rules. Scrape /metrics on every node's `http_port`, with one job for each cluster:
#
#   rule_files: [alerts.yml]
#   scrape_configs:
#     - job_name: makoredis
#       static_configs:
#         - targets: ["10.0.0.1:9380", "10.0.0.2:9380", "10.0.0.3:9380"]
#
# Every node judges the whole cluster. The rules on the verdict take the worst view of a job.
groups:
  - name: makoredis
    rules:
      - alert: MakoredisUnavailable
        expr: max by (job) (makoredis_health{verdict="unavailable"}) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: a shard has no leader, no majority or no disk space"
          description: &advice >-
            {{ range printf "group by (cause, consequence, next_step) (makoredis_health_reason{job=%q})" $labels.job | query | sortByLabel "cause" -}}
            [{{ .Labels.cause }}] {{ .Labels.consequence }} {{ .Labels.next_step }}
            {{ end }}`makoctl health` names the nodes and shards.
      - alert: MakoredisDegraded
        expr: max by (job) (makoredis_health{verdict="degraded"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} is degraded"
          description: *advice
      - alert: MakoredisUnderReplicated
        expr: max by (job) (makoredis_shards_under_replicated) > 0
        # Longer than dead_after_ms and the healing that follows.
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} shards lack a replica"
          description: *advice
      - alert: MakoredisNodeNotScraped
        # If no node answers, there is no verdict. Change the pattern if your jobs have other names.
        expr: up{job=~".*makoredis.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is down, or still loading its data"
      - alert: MakoredisReplicaLag
        expr: makoredis_shard_lag_entries > 1000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: a replica of shard {{ $labels.shard }} lacks {{ $value }} log entries"
          description: "`makoctl status` names its node under LAG."
      - alert: MakoredisWritesStalled
        expr: max by (job, shard) (makoredis_shard_watermark_lag_seconds) > 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: writes to shard {{ $labels.shard }} do not reach a majority"
      - alert: MakoredisSlowDisk
        expr: histogram_quantile(0.99, rate(makoredis_disk_sync_seconds_bucket[10m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the p99 of the disk's syncs is {{ $value | humanizeDuration }}"
          description: Writes wait for these syncs. See docs/troubleshooting.md.
      - alert: MakoredisSlowPeer
        # Raise the bound if nodes are on different continents.
        expr: histogram_quantile(0.9, rate(makoredis_peer_round_trip_seconds_bucket[10m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: node {{ $labels.node }} takes {{ $value | humanizeDuration }} to respond"
          description: Run `LATENCY DOCTOR` on that node, and check the network.
      - alert: MakoredisLongTurns
        expr: histogram_quantile(0.99, rate(makoredis_turn_seconds_bucket[10m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} holds all its clients for {{ $value | humanizeDuration }} at a time"
          description: "`LATENCY DOCTOR` and `SLOWLOG GET` name the cause."
      - alert: MakoredisCpuStarved
        expr: rate(makoredis_cpu_wait_seconds_total[10m]) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} waits for a CPU for {{ $value | humanizePercentage }} of the time"
          description: Look for other processes on its cores, and for a container's CPU limit.
      - alert: MakoredisJobsBehind
        # Jobs take this much time only while the node has no clients, or while they cannot keep up.
        expr: sum by (job, instance) (rate(makoredis_job_seconds_total[10m])) > 0.4
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} spends {{ $value | humanizePercentage }} of its time on background jobs"
          description: The label `name` of makoredis_job_seconds_total has the job.
      - alert: MakoredisCertificateExpiring
        expr: makoredis_certificate_warning_timestamp_seconds < time()
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the {{ $labels.certificate }} certificate expires soon, or has expired"
          description: Renew it, for example with `makoredis init --renew`, and replace the file. The node loads it by itself.
      - alert: MakoredisDiskFilling
        expr: makoredis_disk_free_bytes < 2 * makoredis_disk_free_bytes_min + makoredis_store_disk_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has only {{ $value | humanize1024 }}B of free disk space"
          description: A compaction may need as much space as the store has.
      - alert: MakoredisDiskFull
        expr: makoredis_disk_free_bytes < makoredis_disk_free_bytes_min
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses writes for lack of disk space"
      - alert: MakoredisMemoryFilling
        # A cache is meant to be full, so a node that has evicted keys within a day is left out.
        expr: >-
          sum without (account) (makoredis_memory_account_bytes{account="keys"}) / (redis_memory_max_bytes > 0) > 0.85
          unless increase(redis_evicted_keys_total[1d]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has filled {{ $value | humanizePercentage }} of `maxmemory`"
          description: At 100% it refuses writes or evicts keys. Raise `maxmemory`, delete keys, or add a shard.
      - alert: MakoredisOutOfMemory
        expr: makoredis_out_of_memory == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses writes for lack of memory"
          description: Raise `maxmemory`, delete keys, or set `cold-values` or an eviction policy.
      - alert: MakoredisUnaccountedMemory
        expr: makoredis_memory_unaccounted_bytes > 256e6 + sum without (account) (makoredis_memory_account_bytes) / 2
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} holds much memory that `maxmemory` does not see"
          description: Run `MEMORY PURGE`, and restart the node if that does not help.
      - alert: MakoredisSlowNode
        expr: max_over_time(makoredis_slow[5m]) == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is much slower than its peers, or its disk hangs"
          description: "`makoctl health` and the node's log name the cause."
      - alert: MakoredisClockAhead
        expr: makoredis_refused_clocks > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses a peer whose clock is ahead"
          description: "`makoctl status` shows the offset."
      - alert: MakoredisReplicasDiffer
        # A repair often ends before the next scrape.
        expr: makoredis_differing_shards > 0 or makoredis_damaged_keys > 0 or increase(makoredis_verify_findings_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "The copies of a shard on {{ $labels.instance }} differ or are damaged, or were in the last hour"
          description: "`makoctl health` and the nodes' logs name the keys."
      - alert: MakoredisFinalizePending
        expr: max by (job) (makoredis_finalize_pending) == 1
        # Time to watch the new version while there is a way back.
        for: 24h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} was upgraded more than a day ago, and is not finalized"
          description: Run `makoctl finalize` to enable the new features. No node can return to the old version afterwards.
      - alert: MakoredisBackupOld
        # Only the node that served a backup knows of it, and that node may be down at present.
        expr: time() - max by (job) (max_over_time(makoredis_last_backup_timestamp_seconds[26h])) > 26 * 3600
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has had no complete backup for more than a day"
          description: Run `makoctl backup FILE`.
      - alert: MakoredisArchiveStalled
        # The lowest age counts: a node that the archiver cannot reach has an old one. It is 0 without an archive.
        expr: min by (job) (makoredis_archive_age_seconds > 0) > 300
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no recent restorable moment"
          description: See the log of `makoctl archive`, and `makoctl archive-status`.
      - alert: MakoredisStandbyLag
        expr: min by (job) (makoredis_standby_lag_seconds) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The standby {{ $labels.job }} is behind its source, or has no complete copy"
          description: See the log of `makoredis follow`, and `makoctl status`.
      - alert: MakoredisConsumerLag
        expr: min by (job) (makoredis_feed_lag_seconds > 0) > 300
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A consumer of {{ $labels.job }}'s change feed is behind, and may lose its position"
          description: "`makoctl status` names it. Restart it, or retire it with `makoctl each MAKO ARCHIVE FORGET NAME`."
