# What is worth waking or telling somebody. Every alert has a section in docs/operations/runbook.md.
# critical: clients notice now. warning: they will, or something is wrong. info: look at it in office hours.
groups:
  - name: queengate-gateway
    rules:
      - alert: QueengateGatewayDown
        expr: 'up{job="queengate-gateway"} == 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'Gateway {{ $labels.instance }} does not answer its scrape.'
          description: 'Clients that hold connections to it fail over; look whether the process runs and what its last lines say.'
          runbook: docs/operations/runbook.md#queengategatewaydown
      - alert: QueengateGatewayErrors
        expr: 'sum by (code) (rate(queengate_proxy_requests_total{status=~"[25]..", code!~"|draining"}[5m])) / scalar(sum(rate(queengate_proxy_requests_total[5m]))) > 0.01'
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value | humanizePercentage }} of the requests fail with {{ $labels.code }}.'
          description: 'The code says whose fault it is: database_unavailable, broker_unavailable and bad_gateway lie behind the gateway, gateway_overloaded in it.'
          runbook: docs/operations/runbook.md#queengategatewayerrors
      - alert: QueengateGatewaySlow
        expr: 'histogram_quantile(0.99, sum by (le) (rate(queengate_proxy_upstream_seconds_bucket{route="/api/v1/push"}[5m]))) > 0.5'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'The slowest hundredth of the pushes takes {{ $value | humanizeDuration }}.'
          description: 'Compare with the duration of bundles on the brokers and with PostgreSQL''s disk.'
          runbook: docs/operations/runbook.md#queengategatewayslow
      - alert: QueengateGatewayFull
        expr: 'rate(queengate_proxy_requests_total{code="gateway_overloaded"}[5m]) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Gateway {{ $labels.instance }} refuses requests for want of memory for bodies.'
          description: 'Add a gateway, or memory with GOMEMLIMIT.'
          runbook: docs/operations/runbook.md#queengategatewayfull
      - alert: QueengateCertificateExpiring
        expr: 'max by (kind) (queengate_tls_certificates{kind!="custom", state="expiring"}) > 0'
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value }} {{ $labels.kind }} certificates are about to expire or have expired.'
          description: 'Clients cannot connect once a certificate expires.'
          runbook: docs/operations/runbook.md#queengatecertificateexpiring
      - alert: QueengateCertificateMissing
        expr: 'max(queengate_tls_certificates{kind="service", state="missing"}) > 0'
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value }} host names have no certificate.'
          description: 'HTTPS does not work for a cluster or a shared host.'
          runbook: docs/operations/runbook.md#queengatecertificatemissing
      - alert: QueengateCertificateOrderFails
        expr: 'max(queengate_tls_failing_orders{kind="service"}) > 0'
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: 'Ordering or renewing fails for {{ $value }} certificates.'
          description: 'Existing certificates keep serving while the gateways retry.'
          runbook: docs/operations/runbook.md#queengatecertificateorderfails
      - alert: QueengateCustomDomainFails
        expr: 'max(queengate_tls_failing_orders{kind="custom"}) + max(queengate_tls_certificates{kind="custom", state="expiring"}) > 0'
        for: 6h
        labels: {severity: info}
        annotations:
          summary: 'Certificates of custom domains cannot be ordered or are about to expire.'
          description: 'Usually the domain no longer points at the gateways.'
          runbook: docs/operations/runbook.md#queengatecustomdomainfails
      - alert: QueengateBrokerUnreachable
        expr: 'min by (cell, broker) (queengate_proxy_broker_up{probe="livez"}) == 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'A gateway does not reach broker {{ $labels.broker }} of cell {{ $labels.cell }}.'
          description: 'Its tenants go to other brokers meanwhile. Look at the broker, then at the network between the two.'
          runbook: docs/operations/runbook.md#queengatebrokerunreachable
      - alert: QueengateBrokerNotReady
        expr: 'min by (cell, broker) (queengate_proxy_broker_up{probe="readyz"}) == 0'
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'Broker {{ $labels.broker }} of cell {{ $labels.cell }} is alive but not ready.'
          description: 'It drains or its database is away.'
          runbook: docs/operations/runbook.md#queengatebrokernotready
      - alert: QueengateKeyRefused
        expr: 'min by (cell, broker) (queengate_proxy_broker_up{probe="key"}) == 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'Broker {{ $labels.broker }} of cell {{ $labels.cell }} refuses the key of a gateway.'
          description: 'broker.cell_keys there lacks the public key of that gateway.'
          runbook: docs/operations/runbook.md#queengatekeyrefused
      - alert: QueengateControlDatabaseAway
        expr: 'max(queengate_control_database_away) == 1'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'Gateways cannot read the control database.'
          description: 'They serve the clusters and keys that they know, until gateway.book_max_age is over; changes and revocations reach nobody meanwhile.'
          runbook: docs/operations/runbook.md#queengatecontroldatabaseaway
      - alert: QueengateBookNotKept
        expr: 'increase(queengate_control_file_errors_total[15m]) > 0'
        labels: {severity: warning}
        annotations:
          summary: 'Gateway {{ $labels.instance }} cannot write its last-known-good file.'
          description: 'Should it start again while the control database is away, it would not come up.'
          runbook: docs/operations/runbook.md#queengatebooknotkept
      - alert: QueengateLimitsRefuseMost
        expr: 'sum(rate(queengate_proxy_requests_total{code="rate_limited"}[15m])) / sum(rate(queengate_proxy_requests_total[15m])) > 0.5'
        for: 30m
        labels: {severity: info}
        annotations:
          summary: 'Most requests are refused by limits.'
          description: 'One tenant that ignores Retry-After, or plans that no longer fit; the log of requests says who.'
          runbook: docs/operations/runbook.md#queengatelimitsrefusemost
      - alert: QueengateRedisUnavailable
        expr: 'queengate_quota_redis_away > 0'
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'A gateway cannot use Redis.'
          description: 'It enforces only its share of every plan, so tenants with uneven traffic are refused early.'
          runbook: docs/operations/runbook.md#queengateredisunavailable
      - alert: QueengatePlansMultiplied
        expr: 'max(queengate_quota_unshared_gateways) > 0'
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'Gateways do not share one Redis.'
          description: 'Each group of gateways enforces whole plans, so tenants get a multiple of their rates.'
          runbook: docs/operations/runbook.md#queengateplansmultiplied
      - alert: QueengateRedisEvicts
        expr: 'max(queengate_quota_redis_evicts) > 0'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Redis may evict keys.'
          description: 'An evicted bucket comes back full, so tenants can exceed their rates.'
          runbook: docs/operations/runbook.md#queengateredisevicts
      - alert: QueengateDescriptorsNearLimit
        expr: 'process_open_fds{job=~"queengate-.*"} / process_max_fds > 0.8'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors.'
          description: 'Raise LimitNOFILE, or add gateways.'
          runbook: docs/operations/runbook.md#queengatedescriptorsnearlimit
      - alert: QueengateWipeFails
        expr: 'sum(increase(queengate_wipe_failures_total[15m])) > 0'
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'The removal of deleted tenants fails.'
          description: 'Steps are taken again every few seconds; what a deleted tenant had stays meanwhile, and so does its space.'
          runbook: docs/operations/runbook.md#queengatewipefails
      - alert: QueengatePanics
        expr: 'increase(queengate_proxy_panics_total[15m]) > 0 or increase(queengate_broker_panics_total[15m]) > 0'
        labels: {severity: warning}
        annotations:
          summary: 'A request ended in a panic on {{ $labels.instance }}.'
          description: 'The log has the stack; report it. Nothing but that request was harmed.'
          runbook: docs/operations/runbook.md#queengatepanics

  - name: queengate-broker
    rules:
      - alert: QueengateBrokerDown
        expr: 'up{job="queengate-broker"} == 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'Broker {{ $labels.instance }} does not answer its scrape.'
          description: 'Its tenants are served by the others; what lies in its spool waits until it is back.'
          runbook: docs/operations/runbook.md#queengatebrokerdown
      - alert: QueengateDatabaseAway
        expr: 'queengate_broker_database_away == 1'
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: 'Broker {{ $labels.instance }} cannot ask its database.'
          description: 'Pushes are buffered where there is a spool, everything else answers 503. Look at PostgreSQL, then at its failover.'
          runbook: docs/operations/runbook.md#queengatedatabaseaway
      - alert: QueengateWritesStand
        expr: 'sum by (instance) (queengate_broker_pending_calls{class="push"}) > 0 and sum by (instance) (rate(queengate_broker_fuse_flushes_total[1m])) == 0'
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: 'Pushes wait at {{ $labels.instance }} and none is committed.'
          description: 'The database answers reads and finishes no commit: its synchronous standby is away, or its disk is full.'
          runbook: docs/operations/runbook.md#queengatewritesstand
      - alert: QueengatePushesWait
        expr: 'queengate_broker_fuse_pending_bytes > 192 * 1024 * 1024'
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value | humanize1024 }}B of pushes wait at {{ $labels.instance }}.'
          description: 'Above broker.max_pending_bytes tenants are refused. The database is slower than what comes in.'
          runbook: docs/operations/runbook.md#queengatepusheswait
      - alert: QueengateBrokerFull
        expr: 'sum by (instance, class) (rate(queengate_broker_overloads_total[5m])) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} refuses calls of the class {{ $labels.class }}.'
          description: 'A tenant had its share waiting. One of them offers more than the cell can do, or the database is slow.'
          runbook: docs/operations/runbook.md#queengatebrokerfull
      - alert: QueengateBundlesSlow
        expr: 'histogram_quantile(0.99, sum by (le, op) (rate(queengate_broker_bundle_seconds_bucket[5m]))) > 0.5'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Shared statements ({{ $labels.op }}) take {{ $value | humanizeDuration }}.'
          description: 'Locks, a slow disk, or statistics that are long out of date.'
          runbook: docs/operations/runbook.md#queengatebundlesslow
      - alert: QueengateMaintenanceForgotten
        expr: 'queen_maintenance_mode_enabled == 1 or queengate_broker_pop_maintenance_enabled == 1'
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: 'Pushes or pops have been stopped by an operator for an hour.'
          description: 'Ask who did, or switch them on again.'
          runbook: docs/operations/runbook.md#queengatemaintenanceforgotten
      - alert: QueengateMeshIncomplete
        expr: 'queengate_mesh_peers < scalar(count(up{job="queengate-broker"} == 1)) - 1'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Broker {{ $labels.instance }} sends hints to {{ $value }} of the others.'
          description: 'Polls on it hear of pushes elsewhere within a second instead of at once. Peers, secret or network differ.'
          runbook: docs/operations/runbook.md#queengatemeshincomplete
      - alert: QueengateMeshUnauthenticated
        expr: 'increase(queengate_mesh_unauthenticated_total[15m]) > 0'
        labels: {severity: warning}
        annotations:
          summary: 'Somebody without the secret tries to enter the mesh of {{ $labels.instance }}.'
          description: 'During a rotation a step was left out; at other times look at who can reach the port.'
          runbook: docs/operations/runbook.md#queengatemeshunauthenticated
      - alert: QueengateMeshDrops
        expr: 'rate(queengate_mesh_frames_dropped_total[5m]) > 1'
        for: 10m
        labels: {severity: info}
        annotations:
          summary: '{{ $labels.instance }} drops hints.'
          description: 'A peer does not keep up or is away; polls there are a second slower.'
          runbook: docs/operations/runbook.md#queengatemeshdrops
      - alert: QueengateSpooling
        expr: 'queengate_spool_messages > 0'
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} holds {{ $value }} messages that are not in the database.'
          description: 'Normal during an outage and soon after. Do not delete the volume.'
          runbook: docs/operations/runbook.md#queengatespooling
      - alert: QueengateSpoolOld
        expr: 'queengate_spool_oldest_seconds > 900'
        labels: {severity: critical}
        annotations:
          summary: 'The oldest push in the spool of {{ $labels.instance }} waits for {{ $value | humanizeDuration }}.'
          description: 'The database is away for long, or the drain is stuck: look whether the number settled rises.'
          runbook: docs/operations/runbook.md#queengatespoolold
      - alert: QueengateSpoolRefuses
        expr: 'increase(queengate_spool_refused_total[5m]) > 0'
        labels: {severity: critical}
        annotations:
          summary: 'The spool of {{ $labels.instance }} refuses pushes.'
          description: 'broker.spool_max_bytes is reached or the volume is full; clients are told that the push failed.'
          runbook: docs/operations/runbook.md#queengatespoolrefuses
      - alert: QueengateSpoolQuarantine
        expr: 'increase(queengate_spool_quarantined_total[15m]) > 0'
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} set spooled records aside.'
          description: 'They were damaged, refused by the database, or too old to say whether it has them. They are kept: see the runbook.'
          runbook: docs/operations/runbook.md#queengatespoolquarantine
      - alert: QueengateJanitorErrors
        expr: 'rate(queengate_janitor_errors_total[15m]) > 0'
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Retention fails on {{ $labels.instance }}.'
          description: 'The log says at what. Messages stay longer than their queue wants, and tables grow.'
          runbook: docs/operations/runbook.md#queengatejanitorerrors
      - alert: QueengateJanitorIdle
        expr: 'sum(increase(queengate_janitor_runs_total{task="retention"}[30m])) == 0'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'No broker does retention.'
          description: 'queen.maintenance_leases shows who holds the task and whether somebody has switched it off.'
          runbook: docs/operations/runbook.md#queengatejanitoridle
      - alert: QueengateDeadLetters
        expr: 'max(increase(queen_cluster_dlq_total[15m])) > 100'
        labels: {severity: info}
        annotations:
          summary: '{{ $value }} messages became dead letters in a quarter of an hour.'
          description: 'A consumer fails on what it gets; tenants see theirs in /api/v1/dlq.'
          runbook: docs/operations/runbook.md#queengatedeadletters
      - alert: QueengateAcksFail
        expr: 'max(rate(queen_cluster_ack_total{result="failed"}[15m])) / max(rate(queen_cluster_ack_messages_total[15m])) > 0.2'
        for: 15m
        labels: {severity: info}
        annotations:
          summary: '{{ $value | humanizePercentage }} of the acknowledgements say that the work failed.'
          description: 'Consumers give messages back; the log of requests says whose.'
          runbook: docs/operations/runbook.md#queengateacksfail
      - alert: QueengateProcessorWait
        expr: 'queen_event_loop_lag_avg_milliseconds > 5'
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Goroutines of {{ $labels.instance }} wait {{ $value }} ms for a processor.'
          description: 'The broker needs more CPU, or shares a machine with something that takes it.'
          runbook: docs/operations/runbook.md#queengateprocessorwait
      - alert: QueengateVersionsMixed
        expr: 'count(count by (version) (queengate_build_info)) > 1'
        for: 2h
        labels: {severity: info}
        annotations:
          summary: 'Two versions run side by side.'
          description: 'That is fine during an upgrade; finish it.'
          runbook: docs/operations/runbook.md#queengateversionsmixed

  - name: queengate-postgres
    rules:
      - alert: QueengatePostgresDown
        expr: 'pg_up == 0'
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: 'PostgreSQL at {{ $labels.instance }} does not answer.'
          description: 'Brokers spool pushes. Look at the failover first, then at the server.'
          runbook: docs/operations/runbook.md#queengatepostgresdown
      - alert: QueengatePostgresConnections
        expr: 'sum by (instance) (pg_stat_database_numbackends) / on (instance) pg_settings_max_connections > 0.85'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value | humanizePercentage }} of the connections of {{ $labels.instance }} are taken.'
          description: 'postgres.broker_pool and one more times brokers, postgres.control_pool times gateways, and everybody else must fit.'
          runbook: docs/operations/runbook.md#queengatepostgresconnections
      - alert: QueengateReplicationLag
        expr: 'pg_replication_lag_seconds > 30'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Standby {{ $labels.instance }} is {{ $value | humanizeDuration }} behind.'
          description: 'An asynchronous one would lose that much in a failover; a synchronous one that is this late slows every push.'
          runbook: docs/operations/runbook.md#queengatereplicationlag
      - alert: QueengatePostgresLongTransaction
        expr: 'max by (instance) (pg_stat_activity_max_tx_duration{state!="idle"}) > 600'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'A transaction on {{ $labels.instance }} is open for {{ $value | humanizeDuration }}.'
          description: 'It keeps vacuum from cleaning cursors and partitions, which are updated all the time. Not ours: we end at 30 s.'
          runbook: docs/operations/runbook.md#queengatepostgreslongtransaction
      - alert: QueengatePostgresDeadlocks
        expr: 'increase(pg_stat_database_deadlocks[15m]) > 5'
        labels: {severity: info}
        annotations:
          summary: 'Deadlocks on {{ $labels.instance }}.'
          description: 'The server''s log names the statements. Ours lock in one order; a report helps.'
          runbook: docs/operations/runbook.md#queengatepostgresdeadlocks
