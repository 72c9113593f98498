# Each alert must fire for the cluster "bad" and not for the cluster "good".
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="felix",cluster="good"}', values: '1x60'}
      - {series: 'up{job="felix",cluster="bad"}', values: '0+0x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixNodeDown",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_ready_state{job="felix",cluster="good"}', values: '1x60'}
      - {series: 'felix_ready_state{job="felix",cluster="bad"}', values: '0+0x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixNodeNotReady",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_meta_raft_leader_known{job="felix",cluster="good"}', values: '1x60'}
      - {series: 'felix_meta_raft_leader_known{job="felix",cluster="bad"}', values: '0+0x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixNoControllerLeader",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_shards_offline{job="felix",cluster="good"}', values: '0+0x60'}
      - {series: 'felix_shards_offline{job="felix",cluster="bad"}', values: '1x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixShardsOffline",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_shards_under_replicated{job="felix",cluster="good"}', values: '0+0x25 1x35'}
      - {series: 'felix_shards_under_replicated{job="felix",cluster="bad"}', values: '1x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixShardsUnderReplicated",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_broker_shard_faults{job="felix",cluster="good"}', values: '0+0x60'}
      - {series: 'felix_broker_shard_faults{job="felix",cluster="bad"}', values: '1x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixShardFault",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_broker_replication_halted{job="felix",cluster="good"}', values: '0+0x60'}
      - {series: 'felix_broker_replication_halted{job="felix",cluster="bad"}', values: '1x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixReplicationHalted",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_storage_disk_used_bytes{job="felix",cluster="good"}', values: '70x60'}
      - {series: 'felix_storage_disk_free_bytes{job="felix",cluster="good"}', values: '30x60'}
      - {series: 'felix_storage_disk_used_bytes{job="felix",cluster="bad"}', values: '85x60'}
      - {series: 'felix_storage_disk_free_bytes{job="felix",cluster="bad"}', values: '15x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixDiskFilling",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_storage_disk_full{job="felix",cluster="good"}', values: '0+0x60'}
      - {series: 'felix_storage_disk_full{job="felix",cluster="bad"}', values: '1x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixDiskFull",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_storage_sync_failures_total{job="felix",cluster="good"}', values: '1x60'}
      - {series: 'felix_storage_sync_failures_total{job="felix",cluster="bad"}', values: '0+1x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixSyncFailed",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_memory_denied_total{job="felix",cluster="good"}', values: '1x60'}
      - {series: 'felix_memory_denied_total{job="felix",cluster="bad"}', values: '0+1x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixMemoryExhausted",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_tls_certificate_expiry_timestamp_seconds{job="felix",cluster="good"}', values: '0+0x60'}
      - {series: 'felix_tls_certificate_expiry_timestamp_seconds{job="felix",cluster="bad"}', values: '86400x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixCertificateExpiring",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_peer_certificate_expiry_timestamp_seconds{job="felix",cluster="good"}', values: '0+0x60'}
      - {series: 'felix_peer_certificate_expiry_timestamp_seconds{job="felix",cluster="bad"}', values: '86400x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixPeerCertificateExpiring",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_tls_certificate_reload_failures_total{job="felix",cluster="good"}', values: '1x60'}
      - {series: 'felix_tls_certificate_reload_failures_total{job="felix",cluster="bad"}', values: '0+1x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixCertificateReloadFailed",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_tenant_quota_usage_ratio{job="felix",cluster="good"}', values: '0.5x60'}
      - {series: 'felix_tenant_quota_usage_ratio{job="felix",cluster="bad"}', values: '0.95x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixQuotaNearlyFull",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_broker_record_id_usage_ratio{job="felix",cluster="good"}', values: '0.5x60'}
      - {series: 'felix_broker_record_id_usage_ratio{job="felix",cluster="bad"}', values: '0.8x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixRecordIDsNearlyFull",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_queue_retention_used_ratio{job="felix",cluster="good"}', values: '0.5x60'}
      - {series: 'felix_queue_retention_used_ratio{job="felix",cluster="bad"}', values: '0.8x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixQueueNearRetention",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_queue_kept_bytes{job="felix",cluster="good"}', values: '0x90'}
      - {series: 'felix_queue_kept_bytes{job="felix",cluster="bad"}', values: '1000x90'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 70m
        exp_samples: [{labels: '{alertname="FelixQueueKeepsExpiredRecords",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_group_jobs_removed_total{job="felix",cluster="good"}', values: '1x60'}
      - {series: 'felix_group_jobs_removed_total{job="felix",cluster="bad"}', values: '0+1x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixQueueJobsRemoved",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_schedules_failing{job="felix",cluster="good"}', values: '0+0x60'}
      - {series: 'felix_schedules_failing{job="felix",cluster="bad"}', values: '1x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixSchedulesFailing",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_queue_dead_letters_uncopied{job="felix",cluster="good"}', values: '0+0x60'}
      - {series: 'felix_queue_dead_letters_uncopied{job="felix",cluster="bad"}', values: '1x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixDeadLettersNotCopied",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_mirror_lag_seconds{job="felix",cluster="good"}', values: '1x60'}
      - {series: 'felix_mirror_lag_seconds{job="felix",cluster="bad"}', values: '301x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixMirrorLagging",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_mirror_topics{state="failed",job="felix",cluster="good"}', values: '0x60'}
      - {series: 'felix_mirror_topics{state="failed",job="felix",cluster="bad"}', values: '1x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixMirrorTopicFailed",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_mirror_missed_offsets{job="felix",cluster="good"}', values: '5x60'}
      - {series: 'felix_mirror_missed_offsets{job="felix",cluster="bad"}', values: '0x10 5x50'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixMirrorMissedRecords",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_mirror_topics_written_after_promotion{job="felix",cluster="good"}', values: '0x60'}
      - {series: 'felix_mirror_topics_written_after_promotion{job="felix",cluster="bad"}', values: '1x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixMirrorWrittenAfterPromotion",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_mirror_stalled_groups{job="felix",cluster="good"}', values: '0x60'}
      - {series: 'felix_mirror_stalled_groups{job="felix",cluster="bad"}', values: '1x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixMirrorGroupStalled",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_mirror_offsets_age_seconds{job="felix",cluster="good"}', values: '0x60'}
      - {series: 'felix_mirror_offsets_age_seconds{job="felix",cluster="bad"}', values: '601x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixMirrorOffsetsOutdated",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_mirror_schemas_failing{job="felix",cluster="good"}', values: '0x28 1x1 0x30'}
      - {series: 'felix_mirror_schemas_failing{job="felix",cluster="bad"}', values: '1x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixMirrorSchemasFailing",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_mirror_schema_conflicts{job="felix",cluster="good"}', values: '0x28 1x1 0x30'}
      - {series: 'felix_mirror_schema_conflicts{job="felix",cluster="bad"}', values: '1x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixMirrorSchemaConflict",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_tier_store_unusable{job="felix",cluster="good"}', values: '0x60'}
      - {series: 'felix_tier_store_unusable{job="felix",cluster="bad"}', values: '1x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixTierStoreUnusable",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_tier_not_owner{job="felix",cluster="good"}', values: '0x60'}
      - {series: 'felix_tier_not_owner{job="felix",cluster="bad"}', values: '1x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixTierNotOwner",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_tier_upload_lag_seconds{job="felix",cluster="good"}', values: '10x60'}
      - {series: 'felix_tier_upload_lag_seconds{job="felix",cluster="bad"}', values: '301x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixTierUploadLagging",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_tier_damaged_shards{job="felix",cluster="good"}', values: '0x60'}
      - {series: 'felix_tier_damaged_shards{job="felix",cluster="bad"}', values: '1x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixTierDamaged",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_tier_errors_total{operation="delete",job="felix",cluster="good"}', values: '0x27 1x33'}
      - {series: 'felix_tier_errors_total{operation="delete",job="felix",cluster="bad"}', values: '0+1x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixTierErrors",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_broker_replication_repairs_total{job="felix",cluster="good"}', values: '1x60'}
      - {series: 'felix_broker_replication_repairs_total{job="felix",cluster="bad"}', values: '0x10 1x50'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixSegmentRepaired",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_storage_catalog_failures_total{job="felix",cluster="good"}', values: '1x60'}
      - {series: 'felix_storage_catalog_failures_total{job="felix",cluster="bad"}', values: '0+1x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixCatalogOutdated",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_storage_unsynced_bytes{job="felix",cluster="good"}', values: '0+1000x60'}
      - {series: 'felix_storage_unsynced_bytes{job="felix",cluster="bad"}', values: '0+200000000x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixSyncFallingBehind",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_drain_forced_total{job="felix",cluster="good"}', values: '0x60'}
      - {series: 'felix_drain_forced_total{job="felix",cluster="bad"}', values: '0x10 1 stale _ 0x40'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixShutdownForced",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_kafka_refused_total{reason="malformed",job="felix",cluster="good"}', values: '0+1x60'}
      - {series: 'felix_kafka_refused_total{reason="per_ip_limit",job="felix",cluster="bad"}', values: '0+1x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixConnectionLimitReached",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_shards_unplaceable{job="felix",cluster="good"}', values: '0x60'}
      - {series: 'felix_shards_unplaceable{job="felix",cluster="bad"}', values: '1x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixShardsUnplaceable",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_shard_moves_waiting{job="felix",cluster="good"}', values: '5x60'}
      - {series: 'felix_shards_reassigning{job="felix",cluster="good"}', values: '1x60'}
      - {series: 'felix_broker_replication_copied_bytes_total{job="felix",cluster="good"}', values: '0+9x60'}
      - {series: 'felix_shard_moves_waiting{job="felix",cluster="bad"}', values: '5x60'}
      - {series: 'felix_shards_reassigning{job="felix",cluster="bad"}', values: '0x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixPlacementPaused",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_shards_reassigning{instance="a",job="felix",cluster="good"}', values: '1x60'}
      - {series: 'felix_broker_replication_copied_bytes_total{instance="a",job="felix",cluster="good"}', values: '7x60'}
      - {series: 'felix_broker_replication_copied_bytes_total{instance="b",job="felix",cluster="good"}', values: '0+9x60'}
      - {series: 'felix_shards_reassigning{job="felix",cluster="bad"}', values: '1x60'}
      - {series: 'felix_broker_replication_copied_bytes_total{job="felix",cluster="bad"}', values: '7x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixMovesStuck",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_meta_postgres_ready{job="felix",cluster="good"}', values: '1x60'}
      - {series: 'felix_meta_postgres_ready{job="felix",cluster="bad"}', values: '0x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixPostgresNotReady",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_meta_postgres_leader_changes_total{job="felix",cluster="good"}', values: '1x20 2x40'}
      - {series: 'felix_meta_postgres_leader_changes_total{job="felix",cluster="bad"}', values: '0+1x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixPostgresElections",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_tenant_quota_rejected_total{job="felix",cluster="good"}', values: '1x60'}
      - {series: 'felix_tenant_quota_rejected_total{job="felix",cluster="bad"}', values: '0+1x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixQuotaRejecting",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_tenant_quota_rejected_total{job="felix",cluster="good"}', values: '_x25 0x35'}
      - {series: 'felix_tenant_quota_rejected_total{job="felix",cluster="bad"}', values: '_x25 7x35'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixQuotaRejecting",cluster="bad"}', value: 1}]
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples: []
  - interval: 1m
    input_series:
      - {series: 'felix_tenant_publish_throttled_total{job="felix",cluster="good"}', values: '0x27 1x33'}
      - {series: 'felix_tenant_publish_throttled_total{job="felix",cluster="bad"}', values: '0+1x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixTenantThrottled",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_transactions_blocked_seconds{job="felix",cluster="good"}', values: '60x60'}
      - {series: 'felix_transactions_blocked_seconds{job="felix",cluster="bad"}', values: '0+60x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixTransactionBlocking",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_transactions_orphans_total{job="felix",cluster="good"}', values: '1x60'}
      - {series: 'felix_transactions_orphans_total{job="felix",cluster="bad"}', values: '0x10 1x50'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixTransactionOrphaned",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_queue_due_jobs{group="busy",job="felix",cluster="good"}', values: '5x60'}
      - {series: 'felix_queue_oldest_job_age_seconds{group="busy",job="felix",cluster="good"}', values: '2x60'}
      - {series: 'felix_queue_due_jobs{group="delayed",job="felix",cluster="good"}', values: '0x60'}
      - {series: 'felix_queue_oldest_job_age_seconds{group="delayed",job="felix",cluster="good"}', values: '900+60x60'}
      - {series: 'felix_queue_due_jobs{group="draining",job="felix",cluster="good"}', values: '900-9x60'}
      - {series: 'felix_queue_oldest_job_age_seconds{group="draining",job="felix",cluster="good"}', values: '2000x60'}
      - {series: 'felix_queue_due_jobs{job="felix",cluster="bad"}', values: '5x60'}
      - {series: 'felix_queue_oldest_job_age_seconds{job="felix",cluster="bad"}', values: '0+60x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixQueueStopped",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_queue_dead_letters{job="felix",cluster="good"}', values: '0x60'}
      - {series: 'felix_queue_dead_letters{job="felix",cluster="bad"}', values: '1x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixQueueDeadLetters",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_sqs_failed_receives_total{job="felix",cluster="good"}', values: '0x25 40x35'}
      - {series: 'felix_sqs_failed_receives_total{job="felix",cluster="bad"}', values: '0+60x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixSQSReceivesFail",cluster="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'felix_kafka_group_lag{group="idle",job="felix",cluster="good"}', values: '0x60'}
      - {series: 'felix_kafka_group_lag{group="markers",job="felix",cluster="good"}', values: '0x10 1x10 2x40'}
      - {series: 'felix_kafka_group_lag{group="steady",job="felix",cluster="good"}', values: '50x60'}
      - {series: 'felix_kafka_group_lag{group="jitter",job="felix",cluster="good"}', values: '2000+100x4 2000+100x4 2000+100x4 2000+100x4 2000+100x4 2000+100x4 2000+100x4 2000+100x4 2000+100x4 2000+100x4 2000+100x4 2000+100x4'}
      - {series: 'felix_kafka_group_lag{group="draining",job="felix",cluster="good"}', values: '90000-100x60'}
      - {series: 'felix_kafka_group_lag{group="new",job="felix",cluster="good"}', values: '_x35 5000x25'}
      - {series: 'felix_kafka_group_lag{group="recovered",job="felix",cluster="good"}', values: '0+100x35 0x25'}
      - {series: 'felix_kafka_group_lag{group="growing",job="felix",cluster="bad"}', values: '0+5x60'}
      - {series: 'felix_kafka_group_lag{group="backlog",job="felix",cluster="bad"}', values: '5000x60'}
      - {series: 'felix_kafka_group_lag{group="moved",instance="a",job="felix",cluster="bad"}', values: '0+5x32 stale'}
      - {series: 'felix_kafka_group_lag{group="moved",instance="b",job="felix",cluster="bad"}', values: '_x36 180+5x24'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples: [{labels: '{alertname="FelixGroupStopped",cluster="bad"}', value: 3}]
