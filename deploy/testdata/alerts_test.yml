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
      - {series: 'queen_cluster_dlq_total{instance="a1"}', values: 0+10x30}
      - {series: 'queen_cluster_dlq_total{instance="b1"}', values: 0+1x30}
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
          - {labels: '{alertname="QueengateJanitorIdle", cell="a"}', value: 1}
          - {labels: '{alertname="QueengateDeadLetters", cell="a"}', value: 1}
          - {labels: '{alertname="QueengateAcksFail", cell="a"}', value: 1}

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
