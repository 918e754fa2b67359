# For promtool test rules. In each case cell a has a fault, and cell b does not.
rule_files: [../prometheus/alerts.yml]
evaluation_interval: 1m
tests:
  - name: faults of one cell
    interval: 1m
    input_series:
      - {series: 'queengate_broker_info{instance="a1", cell="a"}', values: 1x30}
      - {series: 'queengate_broker_info{instance="a2", cell="a"}', values: 1x30}
      - {series: 'queengate_broker_info{instance="b1", cell="b"}', values: 1x30}
      - {series: 'queengate_mesh_peers{instance="a1"}', values: 0x30}
      - {series: 'queengate_mesh_peers{instance="a2"}', values: 1x30}
      - {series: 'queengate_mesh_peers{instance="b1"}', values: 0x30}
      - {series: 'queengate_janitor_retention_overdue_seconds{instance="a1"}', values: 1200+60x30}
      - {series: 'queengate_janitor_retention_overdue_seconds{instance="b1"}', values: 4x30}
      - {series: 'queengate_janitor_retention_behind_seconds{instance="a1"}', values: 120+60x30}
      # A single large backlog has taken 20 minutes so far, and the broker has restarted during it.
      - {series: 'queengate_janitor_retention_behind_seconds{instance="b1"}', values: 0x6 0+60x10 stale _ 600+60x10}
      - {series: 'queen_cluster_dlq_total{instance="a1"}', values: 0+10x30}
      - {series: 'queen_cluster_dlq_total{instance="b1"}', values: 0+1x30}
      - {series: 'queengate_broker_control_conflicts_total{instance="a1"}', values: 0+60x30}
      - {series: 'queengate_broker_control_conflicts_total{instance="b1"}', values: 0x29 2}
      # The busier cell must not hide the failures of the other.
      - {series: 'queen_cluster_ack_total{instance="a1", result="failed"}', values: 0+50x30}
      - {series: 'queen_cluster_ack_messages_total{instance="a1"}', values: 0+100x30}
      - {series: 'queen_cluster_ack_total{instance="b1", result="failed"}', values: 0+100x30}
      - {series: 'queen_cluster_ack_messages_total{instance="b1"}', values: 0+100000x30}
    promql_expr_test:
      - expr: count by (alertname, cell, instance) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="QueengateMeshIncomplete", cell="a", instance="a1"}', value: 1}
          - {labels: '{alertname="QueengateControlDatabaseConflict", instance="a1"}', value: 1}
          - {labels: '{alertname="QueengateJanitorIdle", cell="a"}', value: 1}
          - {labels: '{alertname="QueengateRetentionBehind", cell="a"}', value: 1}
          - {labels: '{alertname="QueengateDeadLetters", cell="a"}', value: 1}
          - {labels: '{alertname="QueengateAcksFail", cell="a"}', value: 1}

  - name: one alert for each database fault
    interval: 1m
    input_series:
      - {series: 'queengate_broker_database_away{instance="full"}', values: 1x2}
      - {series: 'queengate_broker_database_fault{instance="full", cause="disk_full"}', values: 1x2}
      - {series: 'queengate_broker_database_away{instance="read-only"}', values: 1x2}
      - {series: 'queengate_broker_database_fault{instance="read-only", cause="read_only"}', values: 1x2}
      - {series: 'queengate_broker_database_away{instance="down"}', values: 1x2}
      - {series: 'queengate_broker_database_fault{instance="down", cause="disk_full"}', values: 0x2}
      - {series: 'queengate_broker_database_fault{instance="down", cause="unavailable"}', values: 1x2}
      - {series: 'queengate_broker_database_away{instance="older"}', values: 1x2}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="QueengateDatabaseDiskFull", instance="full"}', value: 1}
          - {labels: '{alertname="QueengateDatabaseReadOnly", instance="read-only"}', value: 1}
          - {labels: '{alertname="QueengateDatabaseAway", instance="down"}', value: 1}
          - {labels: '{alertname="QueengateDatabaseAway", instance="older"}', value: 1}

  - name: WAL archiving
    interval: 1m
    input_series:
      - {series: 'pg_stat_archiver_failed_count{instance="failing"}', values: 0+3x20}
      - {series: 'pg_stat_archiver_archived_count{instance="failing"}', values: 7x20}
      - {series: 'pg_stat_archiver_failed_count{instance="flaky"}', values: 0+1x20}
      - {series: 'pg_stat_archiver_archived_count{instance="flaky"}', values: 0+1x20}
      - {series: 'pg_stat_archiver_failed_count{instance="repaired"}', values: 9x20}
      - {series: 'pg_stat_archiver_archived_count{instance="repaired"}', values: 7x20}
      - {series: 'pg_stat_archiver_last_archive_age{instance="hanging"}', values: 0+60x20}
      - {series: 'pg_settings_archive_timeout_seconds{instance="hanging"}', values: 60x20}
      - {series: 'pg_stat_database_tup_updated{instance="hanging", datname="queen"}', values: 0+60x20}
      - {series: 'pg_stat_archiver_last_archive_age{instance="standby"}', values: 0+60x20}
      - {series: 'pg_settings_archive_timeout_seconds{instance="standby"}', values: 60x20}
      - {series: 'pg_stat_database_tup_updated{instance="standby", datname="queen"}', values: 500x20}
      - {series: 'pg_stat_archiver_last_archive_age{instance="hourly"}', values: 0+60x20}
      - {series: 'pg_settings_archive_timeout_seconds{instance="hourly"}', values: 3600x20}
      - {series: 'pg_stat_database_tup_updated{instance="hourly", datname="queen"}', values: 0+60x20}
      - {series: 'pg_stat_archiver_last_archive_age{instance="no-timeout"}', values: 0+60x20}
      - {series: 'pg_settings_archive_timeout_seconds{instance="no-timeout"}', values: 0x20}
      - {series: 'pg_stat_database_tup_updated{instance="no-timeout", datname="queen"}', values: 0+60x20}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="QueengateArchiverFailing", instance="failing"}', value: 1}
          - {labels: '{alertname="QueengateArchiverFailing", instance="hanging"}', value: 1}

  - name: decryption and timers
    interval: 1m
    input_series:
      - {series: 'queengate_broker_unopened_total{instance="a1", reason="encryption_key_missing"}', values: 0x24 1x5}
      - {series: 'queengate_broker_unopened_total{instance="b1", reason="message_corrupt"}', values: 3x30}
      - {series: 'queengate_broker_timer_lateness_seconds_bucket{instance="a1", le="10"}', values: 0+90x30}
      - {series: 'queengate_broker_timer_lateness_seconds_bucket{instance="a1", le="60"}', values: 0+90x30}
      - {series: 'queengate_broker_timer_lateness_seconds_bucket{instance="a1", le="+Inf"}', values: 0+100x30}
      - {series: 'queengate_broker_timer_lateness_seconds_bucket{instance="b1", le="10"}', values: 0+1000x30}
      - {series: 'queengate_broker_timer_lateness_seconds_bucket{instance="b1", le="60"}', values: 0+1001x30}
      - {series: 'queengate_broker_timer_lateness_seconds_bucket{instance="b1", le="+Inf"}', values: 0+1001x30}
      # A stuck partition is retried about once a second; a brief lock is no fault.
      - {series: 'queengate_broker_timer_postponements_total{instance="a1"}', values: 0+60x30}
      - {series: 'queengate_broker_timer_postponements_total{instance="b1"}', values: 0+2x30}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="QueengateDecryptionFails", instance="a1"}', value: 1}
          - {labels: '{alertname="QueengateTimersLate", instance="a1"}', value: 1}
          - {labels: '{alertname="QueengateTimersPostponed", instance="a1"}', value: 1}

  - name: capacity and purges, where the disk size of cell c is not set
    interval: 1m
    input_series:
      - {series: 'queengate_broker_info{instance="a1", cell="a"}', values: 1x100}
      - {series: 'queengate_broker_info{instance="a2", cell="a"}', values: 1x100}
      - {series: 'queengate_broker_info{instance="b1", cell="b"}', values: 1x100}
      - {series: 'queengate_broker_info{instance="c1", cell="c"}', values: 1x100}
      - {series: 'queengate_cell_committed_messages_per_second{instance="g1", cell="a"}', values: 27000x100}
      - {series: 'queengate_cell_committed_messages_per_second{instance="g1", cell="b"}', values: 1000x100}
      - {series: 'queengate_cell_capacity_messages_per_second{instance="g1", cell="a"}', values: 1000x100}
      - {series: 'queengate_cell_capacity_messages_per_second{instance="g1", cell="b"}', values: 1000x100}
      - {series: 'queengate_cell_committed_bytes{instance="g1", cell="a"}', values: 2e10x100}
      - {series: 'queengate_cell_committed_bytes{instance="g1", cell="b"}', values: 1e10x100}
      - {series: 'queengate_cell_committed_bytes{instance="g1", cell="c"}', values: 1e10x100}
      - {series: 'queengate_cell_capacity_bytes{instance="g1", cell="a"}', values: 1e10x100}
      - {series: 'queengate_cell_capacity_bytes{instance="g1", cell="b"}', values: 1e10x100}
      - {series: 'queengate_cell_capacity_bytes{instance="g1", cell="c"}', values: 0x100}
      - {series: 'queengate_broker_fuse_stored_total{instance="a1"}', values: 0+27000x100}
      - {series: 'queengate_broker_fuse_stored_total{instance="a2"}', values: 0+27000x100}
      - {series: 'queengate_broker_fuse_stored_total{instance="b1"}', values: 0+27000x100}
      - {series: 'queengate_broker_database_bytes{instance="a1"}', values: 9e9x100}
      - {series: 'queengate_broker_database_bytes{instance="b1"}', values: 7e9x100}
      - {series: 'queengate_broker_database_bytes{instance="c1"}', values: 2e9x100}
      - {series: 'queengate_janitor_purge_overdue_seconds{instance="a1", table="queue_metrics"}', values: 11000+60x100}
      - {series: 'queengate_janitor_purge_overdue_seconds{instance="b1", table="queue_metrics"}', values: 0+60x60 0+60x39}
      - {series: 'queengate_control_purge_overdue_seconds{instance="g1", table="usage"}', values: 11000+60x100}
      - {series: 'queengate_control_purge_overdue_seconds{instance="g1", table="refusals"}', values: 180x100}
    promql_expr_test:
      - expr: count by (alertname, cell, table) (ALERTS{alertstate="firing"})
        eval_time: 100m
        exp_samples:
          - {labels: '{alertname="QueengateCellOversold", cell="a"}', value: 1}
          - {labels: '{alertname="QueengateCellStorageOversold", cell="a"}', value: 1}
          - {labels: '{alertname="QueengateCellNearCapacity", cell="a"}', value: 1}
          - {labels: '{alertname="QueengateCellDiskFilling", cell="a"}', value: 1}
          - {labels: '{alertname="QueengateCellDiskUnknown", cell="c"}', value: 1}
          - {labels: '{alertname="QueengatePurgeBehind", cell="a", table="queue_metrics"}', value: 1}
          - {labels: '{alertname="QueengateControlPurgeBehind", table="usage"}', value: 1}

  - name: a billing webhook refuses a statement for 80 minutes
    interval: 1m
    input_series:
      - {series: 'queengate_billing_webhook_delay_seconds{instance="g1"}', values: 0+60x80 0x10}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 70m
        exp_samples:
          - {labels: '{alertname="QueengateBillingWebhookFailing"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples: []

  - name: a restored control database is taken over after 20 minutes
    interval: 1m
    input_series:
      - {series: 'queengate_notifications_held{instance="g1"}', values: 1x20 0x10}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="QueengateNotificationsHeld"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples: []

  - name: a mail server fails for an hour, and then accepts some emails
    interval: 1m
    input_series:
      - {series: 'queengate_mail_attempts_total{instance="g1", result="failed"}', values: 0+1x100}
      - {series: 'queengate_mail_attempts_total{instance="g2", result="delivered"}', values: 0x60 1+1x39}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples:
          - {labels: '{alertname="QueengateMailFailing"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 70m
        exp_samples: []

  - name: only lasting and costly searches for evicted ids need a larger dedup cache
    interval: 1m
    input_series:
      - {series: 'queengate_broker_dedup_cache_too_small{instance="slow"}', values: 1x20}
      - {series: 'queengate_broker_dedup_search_seconds_total{instance="slow"}', values: 0+30x20}
      - {series: 'queengate_broker_dedup_cache_too_small{instance="cheap"}', values: 1x20}
      - {series: 'queengate_broker_dedup_search_seconds_total{instance="cheap"}', values: 0+0.1x20}
      - {series: 'queengate_broker_dedup_cache_too_small{instance="retries"}', values: 0x20}
      - {series: 'queengate_broker_dedup_search_seconds_total{instance="retries"}', values: 0+30x20}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="QueengateDedupCacheTooSmall", instance="slow"}', value: 1}

  - name: a mail server does not relay, and the only email is retried every 15 minutes
    interval: 1m
    input_series:
      - {series: 'queengate_mail_attempts_total{result="failed"}', values: 0 1x14 2x14 3x14 4x14}
      - {series: 'queengate_mail_attempts_total{result="delivered"}', values: 0x60}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="QueengateMailFailing"}', value: 1}

  - name: a mail server refuses a few mistyped addresses
    interval: 1m
    input_series:
      - {series: 'queengate_mail_attempts_total{result="refused"}', values: 0+1x60}
      - {series: 'queengate_mail_attempts_total{result="delivered"}', values: 0x60}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples: []

  - name: a mail server refuses every mailbox
    interval: 1m
    input_series:
      - {series: 'queengate_mail_attempts_total{result="refused"}', values: 0+10x60}
      - {series: 'queengate_mail_attempts_total{result="delivered"}', values: 0x60}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="QueengateMailFailing"}', value: 1}
