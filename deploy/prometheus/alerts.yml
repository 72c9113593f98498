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
      - alert: FelixQueueNearRetention
        expr: felix_queue_retention_used_ratio >= 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Queue {{ $labels.group }} of {{ $labels.topic }} may lose jobs. Add workers or raise the retention."
      - alert: FelixQueueJobsRemoved
        expr: increase(felix_group_jobs_removed_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Unfinished jobs were deleted on {{ $labels.instance }}. Run felixctl queue ls -o json."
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
