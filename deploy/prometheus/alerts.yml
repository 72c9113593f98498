# FelixNodeDown expects the scrape job to be named felix.
groups:
  - name: felix
    rules:
      - alert: FelixNodeDown
        expr: up{job="felix"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not respond to scrapes."
      - alert: FelixNodeNotReady
        expr: felix_ready_state == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is stuck in startup or shutdown. Check its log."
      - alert: FelixNoControllerLeader
        expr: felix_meta_raft_leader_known == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot reach a majority of the controllers, which failover requires."
      - alert: FelixShardsOffline
        expr: max without (instance, pod) (felix_shards_offline) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Some shards cannot be read or written. Run felixctl cluster status."
      - alert: FelixShardsUnderReplicated
        expr: max without (instance, pod) (felix_shards_under_replicated) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Some replicas are down or lagging. Run felixctl cluster status."
      - alert: FelixShardFault
        expr: felix_broker_shard_faults > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has damaged, read-only or offline shards. Run felixctl cluster status."
      - alert: FelixReplicationHalted
        expr: felix_broker_replication_halted > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "A follower has diverged from its leader {{ $labels.instance }}. Run felixctl cluster status."
      - alert: FelixDiskFilling
        expr: felix_storage_disk_used_bytes / (felix_storage_disk_used_bytes + felix_storage_disk_free_bytes) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is over 80% full. Add space, or lower retention.ms (local.retention.ms if tiered)."
      - alert: FelixDiskFull
        expr: felix_storage_disk_full > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} rejects writes. Add disk space or delete records."
      - alert: FelixSyncFailed
        expr: increase(felix_storage_sync_failures_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "An fsync failed on {{ $labels.instance }}. Check the disk and restart the node."
      - alert: FelixMemoryExhausted
        expr: increase(felix_memory_denied_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A component of {{ $labels.instance }} has reached its limit within memory_budget_bytes."
      - alert: FelixCertificateExpiring
        expr: (felix_tls_certificate_expiry_timestamp_seconds > 0) - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "A listener's certificate or CA on {{ $labels.instance }} expires within 14 days. Run felixctl cluster status."
      - alert: FelixPeerCertificateExpiring
        expr: (felix_peer_certificate_expiry_timestamp_seconds > 0) - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The peer certificate or CA of {{ $labels.instance }} expires within 14 days. Run felixctl cluster status."
      - alert: FelixCertificateReloadFailed
        expr: increase(felix_tls_certificate_reload_failures_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The new certificate files of {{ $labels.instance }} are invalid."
      - alert: FelixQuotaNearlyFull
        expr: max without (instance, pod) (felix_tenant_quota_usage_ratio) > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A tenant or namespace has used over 90% of a quota. Run felixctl quota ls."
      - alert: FelixRecordIDsNearlyFull
        expr: felix_broker_record_id_usage_ratio >= 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A topic on {{ $labels.instance }} is near its limit of record IDs, and will then reject new ones. Run felixctl cluster status."
      - alert: FelixQueueNearRetention
        expr: felix_queue_retention_used_ratio >= 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Queue {{ $labels.group }} of {{ $labels.topic }} may lose jobs. Add workers, or raise felix.retention.jobs.bytes or retention.bytes."
      - alert: FelixQueueKeepsExpiredRecords
        expr: felix_queue_kept_bytes > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Queue {{ $labels.group }} of {{ $labels.topic }} keeps expired records on disk. Run felixctl queue describe, and finish the job that it names or delete the queue."
      - alert: FelixQueueJobsRemoved
        expr: increase(felix_group_jobs_removed_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Unfinished jobs were deleted on {{ $labels.instance }}. Run felixctl queue ls -o json."
      - alert: FelixSchedulesFailing
        expr: felix_schedules_failing > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Schedules on {{ $labels.instance }} cannot write their ticks. Run felixctl cluster status for the topic and the reason."
      - alert: FelixDeadLettersNotCopied
        expr: felix_queue_dead_letters_uncopied > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Queue {{ $labels.group }} of {{ $labels.topic }} cannot copy dead letters. Run felixctl queue ls."
      - alert: FelixMirrorLagging
        expr: felix_mirror_lag_seconds > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Mirror {{ $labels.mirror }} is over five minutes behind. Run felixctl mirror describe."
      - alert: FelixMirrorTopicFailed
        expr: max without (instance, pod) (felix_mirror_topics{state="failed"}) > 0
        labels: {severity: critical}
        annotations:
          summary: "Mirror {{ $labels.mirror }} no longer copies a topic. Run felixctl mirror describe."
      - alert: FelixMirrorMissedRecords
        expr: max without (instance, pod) (delta(felix_mirror_missed_offsets[1h])) > 0
        labels: {severity: critical}
        annotations:
          summary: "The source of mirror {{ $labels.mirror }} deleted records before they were copied."
      - alert: FelixMirrorWrittenAfterPromotion
        expr: felix_mirror_topics_written_after_promotion > 0
        labels: {severity: critical}
        annotations:
          summary: "Producers still write to the source of mirror {{ $labels.mirror }}. Run felixctl mirror describe."
      - alert: FelixMirrorGroupStalled
        expr: felix_mirror_stalled_groups > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A group waits for mirror {{ $labels.mirror }} to copy its offsets. Run felixctl mirror describe."
      - alert: FelixMirrorOffsetsOutdated
        expr: felix_mirror_offsets_age_seconds > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Mirror {{ $labels.mirror }} neither copies group offsets nor deletes records. Run felixctl mirror describe."
      - alert: FelixMirrorSchemasFailing
        expr: felix_mirror_schemas_failing > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Mirror {{ $labels.mirror }} copies no schemas. Run felixctl mirror describe."
      - alert: FelixMirrorSchemaConflict
        expr: felix_mirror_schema_conflicts > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Mirror {{ $labels.mirror }} cannot copy some schema subjects. Run felixctl mirror describe."
      - alert: FelixTierStoreUnusable
        expr: felix_tier_store_unusable > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot use the object store, so the disks grow. Run felixctl cluster status."
      - alert: FelixTierNotOwner
        expr: felix_tier_not_owner > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} runs from a copy, or has another copy of the bucket, so it uploads nothing. Run felixctl cluster status."
      - alert: FelixTierUploadLagging
        expr: felix_tier_upload_lag_seconds > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Uploads of {{ $labels.instance }} lag by over five minutes, so the disks grow. Run felixctl cluster status."
      - alert: FelixTierDamaged
        expr: felix_tier_damaged_shards > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has found a missing or corrupt object. Run felixctl topic verify --read-all."
      - alert: FelixTierErrors
        expr: increase(felix_tier_errors_total[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Tiered storage keeps failing to {{ $labels.operation }} on {{ $labels.instance }}. Run felixctl cluster status."
      - alert: FelixSegmentRepaired
        expr: increase(felix_broker_replication_repairs_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} repaired a damaged segment from other replicas. Check its disk."
      - alert: FelixCatalogOutdated
        expr: increase(felix_storage_catalog_failures_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot save the copy of the metadata that recovery uses. Check its log."
      - alert: FelixSyncFallingBehind
        expr: felix_storage_unsynced_bytes > 2^30 and deriv(felix_storage_unsynced_bytes[10m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} cannot keep up with writes. Add brokers or use a faster disk."
      # The process exits soon after it counts this, so a scrape can miss it. The log always has it.
      - alert: FelixShutdownForced
        expr: max_over_time(felix_drain_forced_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} aborted requests when it stopped. Raise shutdown_drain_timeout_ms."
      - alert: FelixConnectionLimitReached
        expr: increase(felix_kafka_refused_total{reason=~".*limit"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} closes Kafka connections ({{ $labels.reason }}). Find the client, or raise the limit."
      - alert: FelixShardsUnplaceable
        expr: max without (instance, pod) (felix_shards_unplaceable) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A drain or a repair has no broker for its replicas. Add one."
      - alert: FelixPlacementPaused
        expr: |
          max without (instance, pod) (felix_shard_moves_waiting) > 0
          and max without (instance, pod) (felix_shards_reassigning) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Partitions wait to be moved, but placement is paused. Run felixctl placement resume."
      - alert: FelixMovesStuck
        expr: |
          max without (instance, pod) (felix_shards_reassigning) > 0
          unless sum without (instance, pod) (rate(felix_broker_replication_copied_bytes_total[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Partition moves copy nothing. Run felixctl cluster status."
      - alert: FelixPostgresNotReady
        expr: felix_meta_postgres_ready == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot write to Postgres or knows no leader. Check its log."
      - alert: FelixPostgresElections
        expr: increase(felix_meta_postgres_leader_changes_total[15m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "The controllers keep changing their leader. Check the commit latency of Postgres."
      - alert: FelixQuotaRejecting
        # A node exports the counter only once the quota is reached, so its first sample can hold a whole burst.
        expr: >-
          increase(felix_tenant_quota_rejected_total[10m]) > 0
          or (felix_tenant_quota_rejected_total > 0 unless felix_tenant_quota_rejected_total offset 10m)
        labels: {severity: warning}
        annotations:
          summary: "Tenant {{ $labels.tenant }} has hit its {{ $labels.quota }} quota. Run felixctl quota ls."
      - alert: FelixTenantThrottled
        expr: increase(felix_tenant_publish_throttled_total[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Tenant {{ $labels.tenant }} keeps exceeding its publish quota. Run felixctl quota ls."
      - alert: FelixTransactionBlocking
        expr: felix_transactions_blocked_seconds > 900
        labels: {severity: warning}
        annotations:
          summary: "A transaction has blocked consumers on {{ $labels.instance }} for 15 minutes. Run felixctl txn list."
      - alert: FelixTransactionOrphaned
        expr: increase(felix_transactions_orphans_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} ended a transaction that its coordinator had lost. Check its log."
      # The workers see only empty responses.
      - alert: FelixSQSReceivesFail
        expr: rate(felix_sqs_failed_receives_total[2m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "SQS workers of {{ $labels.instance }} get no messages, because a queue is unavailable or a quota is exceeded. Its log names the cause."
      - alert: FelixQueueStopped
        expr: |
          sum without (instance, pod) (felix_queue_due_jobs) > 0
          and resets(sum without (instance, pod) (felix_queue_due_jobs)[15m:1m]) == 0
          and max without (instance, pod) (felix_queue_oldest_job_age_seconds) > 900
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Queue {{ $labels.group }} of {{ $labels.topic }} has old jobs, and its backlog does not shrink. Check its workers."
      - alert: FelixQueueDeadLetters
        expr: sum without (instance, pod) (felix_queue_dead_letters) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Queue {{ $labels.group }} of {{ $labels.topic }} has dead letters to redrive or discard. Run felixctl queue dead-letters."
      # Only a group's coordinator reports its lag. This series continues when the coordinator moves.
      - record: group:felix_kafka_group_lag:max
        expr: max without (instance, pod) (felix_kafka_group_lag)
      # The lag never falls, and it either keeps growing or is large. A small constant lag is normal: it can consist of
      # transaction markers, or of the records since the last commit.
      - alert: FelixGroupStopped
        expr: |
          resets(group:felix_kafka_group_lag:max[15m]) == 0
          and min_over_time(group:felix_kafka_group_lag:max[15m]) > 0
          and (changes(group:felix_kafka_group_lag:max[15m]) > 2 or min_over_time(group:felix_kafka_group_lag:max[15m]) > 1000)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} has stopped consuming {{ $labels.topic }}, or keeps falling behind. Run felixctl group describe."
      # felix-backup.service writes this metric for node_exporter. It is 0 until the first success.
      - alert: FelixBackupsStopped
        expr: time() - felix_backup_last_success_timestamp_seconds > 30 * 3600
        for: 1h
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has completed no backup for 30 hours. Check felix-backup.timer and journalctl -u felix-backup."
      # These metrics come from kube-state-metrics. A CronJob that has never succeeded has only the second.
      - alert: FelixBackupCronJobStopped
        expr: |
          time() - (
            kube_cronjob_status_last_successful_time{cronjob=~".*felix-backup"}
            or kube_cronjob_created{cronjob=~".*felix-backup"}
          ) > 30 * 3600
        for: 1h
        labels: {severity: critical}
        annotations:
          summary: "CronJob {{ $labels.cronjob }} has completed no backup for 30 hours. Check its pods, and whether it is suspended."
      # The two rules above are silent once the host or the CronJob is gone. Delete this one if you back up in another way.
      - alert: FelixBackupsMissing
        expr: |
          count(up{job="felix"})
          unless on () felix_backup_last_success_timestamp_seconds
          unless on () kube_cronjob_created{cronjob=~".*felix-backup"}
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "No backup schedule reports to Prometheus. See Schedule backups in docs/guides/runbooks.md."
