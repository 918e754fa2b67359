# For promtool test rules. Tenant a has each problem, and tenant b has its harmless form.
rule_files: [../prometheus/cluster-alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'queengate_group_oldest_pending_age_seconds{tenant="a"}', values: 0+60x30}
      - {series: 'queengate_group_oldest_pending_age_seconds{tenant="b"}', values: 20x30}
      - {series: 'queengate_group_failing{tenant="a"}', values: 1x30}
      - {series: 'queengate_group_failing{tenant="b"}', values: 0x27 1x3}
      - {series: 'queengate_queue_dead_letters{tenant="a"}', values: 2x30}
      - {series: 'queengate_queue_dead_letters{tenant="b"}', values: 0x30}
      - {series: 'queengate_cluster_retained_bytes{tenant="a"}', values: 90x30}
      - {series: 'queengate_cluster_retained_limit_bytes{tenant="a"}', values: 100x30}
      - {series: 'queengate_cluster_retained_bytes{tenant="b"}', values: 90x30} # it has no limit
      - {series: 'queengate_cluster_schedule_dropped_ticks_total{tenant="a"}', values: 0x20 1x10}
      - {series: 'queengate_cluster_schedule_dropped_ticks_total{tenant="b"}', values: 4x30}
    promql_expr_test:
      - expr: count by (tenant) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{tenant="a"}', value: 5}]
