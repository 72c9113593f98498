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
      - {series: 'felix_queue_retention_used_ratio{job="felix",cluster="good"}', values: '0.5x60'}
      - {series: 'felix_queue_retention_used_ratio{job="felix",cluster="bad"}', values: '0.8x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="FelixQueueNearRetention",cluster="bad"}', value: 1}]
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
