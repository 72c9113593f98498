# These tests span more than a day, so they evaluate the rules less often than alerts_test.yml does.
rule_files: [alerts.yml]
evaluation_interval: 30m
tests:
  - interval: 5m
    input_series:
      - {series: 'felix_backup_last_success_timestamp_seconds{job="node",host="daily",cluster="good"}', values: '0x287 86400x120'}
      - {series: 'felix_backup_last_success_timestamp_seconds{job="node",host="stopped",cluster="bad"}', values: '3600x400'}
      - {series: 'felix_backup_last_success_timestamp_seconds{job="node",host="never",cluster="bad"}', values: '0x400'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 33h
        exp_samples: [{labels: '{alertname="FelixBackupsStopped",cluster="bad"}', value: 2}]
  - interval: 5m
    input_series:
      - {series: 'kube_cronjob_created{job="ksm",cronjob="felix-backup",cluster="good"}', values: '0x400'}
      - {series: 'kube_cronjob_status_last_successful_time{job="ksm",cronjob="felix-backup",cluster="good"}', values: '0x287 86400x120'}
      - {series: 'kube_cronjob_created{job="ksm",cronjob="new-felix-backup",cluster="good"}', values: '_x288 86400x120'}
      - {series: 'kube_cronjob_created{job="ksm",cronjob="other",cluster="good"}', values: '0x400'}
      - {series: 'kube_cronjob_created{job="ksm",cronjob="felix-backup",cluster="bad"}', values: '0x400'}
      - {series: 'kube_cronjob_status_last_successful_time{job="ksm",cronjob="felix-backup",cluster="bad"}', values: '3600x400'}
      - {series: 'kube_cronjob_created{job="ksm",cronjob="never-felix-backup",cluster="bad"}', values: '0x400'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 33h
        exp_samples: [{labels: '{alertname="FelixBackupCronJobStopped",cluster="bad"}', value: 2}]
  # The schedule disappears after 7 hours.
  - interval: 5m
    input_series:
      - {series: 'up{job="felix"}', values: '1x170'}
      - {series: 'felix_backup_last_success_timestamp_seconds{job="node"}', values: '0x84'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 7h, exp_samples: []}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 14h
        exp_samples: [{labels: '{alertname="FelixBackupsMissing"}', value: 1}]
  # The schedule disappears after 7 hours.
  - interval: 5m
    input_series:
      - {series: 'up{job="felix"}', values: '1x170'}
      - {series: 'kube_cronjob_created{cronjob="felix-backup"}', values: '0x84'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 7h, exp_samples: []}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 14h
        exp_samples: [{labels: '{alertname="FelixBackupsMissing"}', value: 1}]
