# Alerts about one team's cluster, for that team. Route them by the label tenant, which the job queengate-clusters has.
# They have no severity, so that the routes of alerts.yml do not send them to the operator.
groups:
  - name: queengate-clusters
    rules:
      - alert: QueengateGroupBehind
        expr: 'queengate_group_oldest_pending_age_seconds > 600'
        annotations:
          summary: 'Group {{ $labels.group }} is {{ $value | humanizeDuration }} behind on {{ $labels.queue }} in {{ $labels.cluster }}.'
      - alert: QueengateJobsFailing
        expr: 'min_over_time(queengate_group_failing[10m]) == 1'
        annotations:
          summary: 'Jobs of group {{ $labels.group }} keep failing on {{ $labels.queue }} in {{ $labels.cluster }}.'
      - alert: QueengateQueueHasDeadLetters
        expr: 'queengate_queue_dead_letters > 0'
        annotations:
          summary: 'Queue {{ $labels.queue }} in {{ $labels.cluster }} has {{ $value }} dead letters.'
      - alert: QueengateClusterStorageNearlyFull
        expr: 'queengate_cluster_retained_bytes / queengate_cluster_retained_limit_bytes > 0.8'
        annotations:
          summary: 'Cluster {{ $labels.cluster }} uses {{ $value | humanizePercentage }} of its storage.'
      - alert: QueengateScheduleMissedRun
        expr: 'increase(queengate_cluster_schedule_dropped_ticks_total[1h]) > 0'
        annotations:
          summary: 'Schedule {{ $labels.schedule }} in {{ $labels.cluster }} has missed a run.'
