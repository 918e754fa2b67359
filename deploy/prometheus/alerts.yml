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
          description: 'Clients fail over to other gateways. Check that the process runs, and read its log.'
          runbook: docs/operations/runbook.md#queengategatewaydown
      - alert: QueengateGatewayErrors
        expr: 'sum by (code) (rate(queengate_proxy_requests_total{status=~"[25]..", code!~"|draining|keys_unavailable"}[5m])) / scalar(sum(rate(queengate_proxy_requests_total[5m]))) > 0.01'
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value | humanizePercentage }} of the requests fail with {{ $labels.code }}.'
          description: 'Check PostgreSQL for database_unavailable, the brokers for broker_unavailable and bad_gateway, and the gateway for gateway_overloaded.'
          runbook: docs/operations/runbook.md#queengategatewayerrors
      - alert: QueengateGatewaySlow
        expr: 'histogram_quantile(0.99, sum by (le) (rate(queengate_proxy_upstream_seconds_bucket{route="/api/v1/push"}[5m]))) > 0.5'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'The p99 push latency is {{ $value | humanizeDuration }}.'
          description: 'Check statement durations on the brokers and the disk of PostgreSQL.'
          runbook: docs/operations/runbook.md#queengategatewayslow
      - alert: QueengateGatewayFull
        expr: 'rate(queengate_proxy_requests_total{code="gateway_overloaded"}[5m]) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Gateway {{ $labels.instance }} is out of memory for request bodies.'
          description: 'Add a gateway, or memory with GOMEMLIMIT.'
          runbook: docs/operations/runbook.md#queengategatewayfull
      - alert: QueengateMailFailing
        # A few bad addresses are normal. Many refusals and no delivery mean that the server's own lookups fail.
        expr: >-
          (sum(increase(queengate_mail_attempts_total{result="failed"}[30m])) > 0 or sum(increase(queengate_mail_attempts_total{result="refused"}[30m])) > 50)
          unless sum(increase(queengate_mail_attempts_total{result="delivered"}[30m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'The mail server accepts no email.'
          description: 'Sign-ups, password resets and notifications wait. Check the server and the smtp settings; the gateways log the cause.'
          runbook: docs/operations/runbook.md#queengatemailfailing
      - alert: QueengateBillingWebhookFailing
        # An hour covers the first five attempts.
        expr: 'max(queengate_billing_webhook_delay_seconds) > 3600'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'An operator webhook has not accepted a billing event for {{ $value | humanizeDuration }}.'
          description: 'Statements may go uncollected. Fix the receiver, and resend the failed deliveries.'
          runbook: docs/operations/runbook.md#queengatebillingwebhookfailing
      - alert: QueengateNotificationsHeld
        expr: 'max(queengate_notifications_held) > 0'
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'No webhooks or email are sent, because the control database was restored or copied.'
          description: 'If this database is production, run queengate reconcile --take-over.'
          runbook: docs/operations/runbook.md#queengatenotificationsheld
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
      - alert: QueengateCellDown
        expr: 'min by (cell) (queengate_proxy_cell_up) == 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'A gateway has no usable broker in cell {{ $labels.cell }}.'
          description: 'Requests for its clusters fail; other cells are served. /healthz on the gateway names the cause.'
          runbook: docs/operations/runbook.md#queengatecelldown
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
          description: 'It is shutting down or cannot reach its database.'
          runbook: docs/operations/runbook.md#queengatebrokernotready
      - alert: QueengateKeyRefused
        expr: 'min by (cell, broker) (queengate_proxy_broker_up{probe="key"}) == 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'Broker {{ $labels.broker }} of cell {{ $labels.cell }} refuses the key of a gateway.'
          description: 'broker.cell differs from the slug of the cell, or broker.cell_keys lacks the public key of that gateway.'
          runbook: docs/operations/runbook.md#queengatekeyrefused
      - alert: QueengateControlDatabaseAway
        expr: 'max(queengate_control_database_away) == 1'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'Gateways cannot read the control database.'
          description: 'They serve cached clusters and keys until gateway.book_max_age. Changes and revocations do not take effect. Restore the database.'
          runbook: docs/operations/runbook.md#queengatecontroldatabaseaway
      - alert: QueengateBookNotKept
        expr: 'increase(queengate_control_file_errors_total[15m]) > 0'
        labels: {severity: warning}
        annotations:
          summary: 'Gateway {{ $labels.instance }} cannot write its last-known-good file.'
          description: 'It cannot restart during a control database outage. Check space and permissions in its data folder.'
          runbook: docs/operations/runbook.md#queengatebooknotkept
      - alert: QueengateUsageNotSaved
        expr: 'queengate_usage_unsaved_batches > 1 or increase(queengate_usage_dropped_total[15m]) > 0'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Gateway {{ $labels.instance }} cannot save usage, or has dropped some.'
          description: 'Reports and bills are incomplete. Keep its data folder, and check the control database and its log.'
          runbook: docs/operations/runbook.md#queengateusagenotsaved
      - alert: QueengateLimitsRefuseMost
        expr: 'sum(rate(queengate_proxy_requests_total{code="rate_limited"}[15m])) / sum(rate(queengate_proxy_requests_total[15m])) > 0.5'
        for: 30m
        labels: {severity: info}
        annotations:
          summary: 'Most requests are refused by limits.'
          description: 'A tenant ignores Retry-After or has outgrown its plan. The access log names it.'
          runbook: docs/operations/runbook.md#queengatelimitsrefusemost
      - alert: QueengateRedisUnavailable
        expr: 'queengate_quota_redis_away > 0'
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'A gateway cannot use Redis.'
          description: 'It enforces only its share of every plan, so tenants with uneven traffic are refused early.'
          runbook: docs/operations/runbook.md#queengateredisunavailable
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
          description: 'Deletion is retried every few seconds; the data stays until then. The gateway log has the cause.'
          runbook: docs/operations/runbook.md#queengatewipefails
      - alert: QueengateStrandedMessages
        expr: 'max(queengate_stranded_messages) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} buffered messages of moved clusters wait in their old cells.'
          description: 'They are not delivered until a gateway forwards them. The gateway log has the cell and the cause.'
          runbook: docs/operations/runbook.md#queengatestrandedmessages
      - alert: QueengateCommitsLost
        expr: 'sum(increase(queengate_cell_commit_losses_total[1h])) > 0'
        labels: {severity: critical}
        annotations:
          summary: 'The database of a cell has lost commits.'
          description: 'Accepted messages are gone. queengate reconcile shows the cell and the period.'
          runbook: docs/operations/runbook.md#queengatecommitslost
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
          description: 'Other brokers serve its tenants. Restart it, so that its spool is replayed.'
          runbook: docs/operations/runbook.md#queengatebrokerdown
      - alert: QueengateDatabaseAway
        expr: 'queengate_broker_database_away == 1 unless on (instance) queengate_broker_database_fault{cause=~"disk_full|read_only"} == 1'
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: 'Broker {{ $labels.instance }} cannot use its database.'
          description: 'Pushes are buffered where there is a spool, everything else answers 503. Look at PostgreSQL, then at its failover.'
          runbook: docs/operations/runbook.md#queengatedatabaseaway
      - alert: QueengateDatabaseDiskFull
        expr: 'queengate_broker_database_fault{cause="disk_full"} == 1'
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: 'The disk of the database of broker {{ $labels.instance }} is full.'
          description: 'Deliveries stop, pushes are spooled, and PostgreSQL may shut down. Add space first: deleting data needs space too.'
          runbook: docs/operations/runbook.md#queengatedatabasediskfull
      - alert: QueengateDatabaseReadOnly
        expr: 'queengate_broker_database_fault{cause="read_only"} == 1'
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: 'The database of broker {{ $labels.instance }} is read-only.'
          description: 'Deliveries stop and pushes are spooled. Managed services do this when the disk is nearly full.'
          runbook: docs/operations/runbook.md#queengatedatabasereadonly
      - alert: QueengateWritesStand
        expr: 'sum by (instance) (queengate_broker_pending_calls{class="push"}) > 0 and sum by (instance) (rate(queengate_broker_fuse_flushes_total[1m])) == 0'
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: 'Pushes wait at {{ $labels.instance }} and none is committed.'
          description: 'The database serves reads but commits hang. Check the synchronous standby and disk space.'
          runbook: docs/operations/runbook.md#queengatewritesstand
      - alert: QueengatePushesWait
        expr: 'queengate_broker_fuse_pending_bytes > 192 * 1024 * 1024'
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value | humanize1024 }}B of pushes wait at {{ $labels.instance }}.'
          description: 'The database cannot keep up. Pushes are refused above broker.max_pending_bytes.'
          runbook: docs/operations/runbook.md#queengatepusheswait
      - alert: QueengateBrokerFull
        expr: 'sum by (instance, class) (rate(queengate_broker_overloads_total[5m])) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} refuses calls of the class {{ $labels.class }}.'
          description: 'The backlog of a tenant is full: it sends more than the cell can handle, or the database is slow.'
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
          description: 'Turn maintenance off if it is no longer needed.'
          runbook: docs/operations/runbook.md#queengatemaintenanceforgotten
      - alert: QueengateMeshIncomplete
        expr: 'queengate_mesh_peers * on (instance) group_left (cell) queengate_broker_info < on (cell) group_left () count by (cell) (queengate_broker_info) - 1'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Broker {{ $labels.instance }} reaches only {{ $value }} of the other brokers of cell {{ $labels.cell }}.'
          description: 'Polls wake up to a second late. Check mesh.peers, mesh.secret and the network.'
          runbook: docs/operations/runbook.md#queengatemeshincomplete
      - alert: QueengateMeshUnauthenticated
        expr: 'increase(queengate_mesh_unauthenticated_total[15m]) > 0'
        labels: {severity: warning}
        annotations:
          summary: 'Mesh connections to {{ $labels.instance }} fail authentication.'
          description: 'Finish the secret rotation if one is under way; otherwise check who can reach the port.'
          runbook: docs/operations/runbook.md#queengatemeshunauthenticated
      - alert: QueengateMeshDrops
        expr: 'rate(queengate_mesh_frames_dropped_total[5m]) > 1'
        for: 10m
        labels: {severity: info}
        annotations:
          summary: '{{ $labels.instance }} drops hints.'
          description: 'A peer is slow or unreachable, so its polls wake up to a second late.'
          runbook: docs/operations/runbook.md#queengatemeshdrops
      - alert: QueengateSpooling
        expr: 'queengate_spool_messages > 0'
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} holds {{ $value }} messages that are not in the database.'
          description: 'They are not delivered yet. Unless pushes are paused, /healthz on the broker names the cause. Do not delete the volume.'
          runbook: docs/operations/runbook.md#queengatespooling
      - alert: QueengateSpoolOld
        expr: 'queengate_spool_oldest_seconds > 900'
        labels: {severity: critical}
        annotations:
          summary: 'The oldest push in the spool of {{ $labels.instance }} waits for {{ $value | humanizeDuration }}.'
          description: 'The database is unavailable or replay is stuck. The broker log has the cause.'
          runbook: docs/operations/runbook.md#queengatespoolold
      - alert: QueengateSpoolRefuses
        expr: 'increase(queengate_spool_refused_total[5m]) > 0'
        labels: {severity: critical}
        annotations:
          summary: 'The spool of {{ $labels.instance }} refuses pushes.'
          description: 'broker.spool_max_bytes is reached, the volume is full or a cluster has used its share; clients are told that the push failed.'
          runbook: docs/operations/runbook.md#queengatespoolrefuses
      - alert: QueengateSpoolQuarantine
        expr: 'increase(queengate_spool_quarantined_total[15m]) > 0'
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} quarantined spooled records.'
          description: 'They are damaged or invalid. The runbook shows how to list and replay them.'
          runbook: docs/operations/runbook.md#queengatespoolquarantine
      - alert: QueengateDedupCacheTooSmall
        expr: 'max_over_time(queengate_broker_dedup_cache_too_small[2m]) == 1 and rate(queengate_broker_dedup_search_seconds_total[5m]) > 0.02'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Pushes on {{ $labels.instance }} keep searching the database for duplicates.'
          description: 'Raise broker.dedup_cache_mb, or shorten the deduplication window of the queue that the broker log names.'
          runbook: docs/operations/runbook.md#queengatededupcachetoosmall
      - alert: QueengateControlDatabaseConflict
        expr: 'increase(queengate_broker_control_conflicts_total[2m]) > 10'
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} refuses the gateways of a second control database.'
          description: 'It is probably a restored copy. Stop its gateways or, if it replaces production, run queengate reconcile --take-over.'
          runbook: docs/operations/runbook.md#queengatecontroldatabaseconflict
      - alert: QueengateJanitorErrors
        expr: 'rate(queengate_janitor_errors_total[15m]) > 0'
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Retention fails on {{ $labels.instance }}.'
          description: 'Expired messages stay and tables grow. The broker log has the cause.'
          runbook: docs/operations/runbook.md#queengatejanitorerrors
      - alert: QueengateJanitorIdle
        expr: 'max by (cell) (queengate_janitor_retention_overdue_seconds * on (instance) group_left (cell) queengate_broker_info) > 1800'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'No broker of cell {{ $labels.cell }} runs retention.'
          description: 'queen.maintenance_leases shows who holds the task and whether somebody has switched it off.'
          runbook: docs/operations/runbook.md#queengatejanitoridle
      - alert: QueengateRetentionBehind
        expr: 'max by (cell) (queengate_janitor_retention_behind_seconds * on (instance) group_left (cell) queengate_broker_info) > 1500'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Retention in cell {{ $labels.cell }} has run for {{ $value | humanizeDuration }} without catching up.'
          description: 'It already uses all the connections that it may. Raise broker.retention_parallelism if PostgreSQL has idle cores.'
          runbook: docs/operations/runbook.md#queengateretentionbehind
      - alert: QueengateDecryptionFails
        expr: 'increase(queengate_broker_unopened_total[15m]) > 0'
        labels: {severity: critical}
        annotations:
          summary: 'Broker {{ $labels.instance }} cannot decrypt payloads: {{ $labels.reason }}.'
          description: 'The affected partitions deliver nothing more. Restore the missing key, or look for damaged data.'
          runbook: docs/operations/runbook.md#queengatedecryptionfails
      - alert: QueengateTimersLate
        expr: 'histogram_quantile(0.99, sum by (instance, le) (rate(queengate_broker_timer_lateness_seconds_bucket[5m]))) > 10'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Timers fire {{ $value | humanizeDuration }} or more late on {{ $labels.instance }}.'
          description: 'More timers are due than the database can store, or it is slow.'
          runbook: docs/operations/runbook.md#queengatetimerslate
      - alert: QueengateTimersPostponed
        expr: 'rate(queengate_broker_timer_postponements_total[5m]) > 0.2'
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} keeps postponing due timers.'
          description: 'Their partition is locked, or the broker lacks an encryption key.'
          runbook: docs/operations/runbook.md#queengatetimerspostponed
      - alert: QueengateDeadLetters
        expr: 'max by (cell) (increase(queen_cluster_dlq_total[15m]) * on (instance) group_left (cell) queengate_broker_info) > 100'
        labels: {severity: info}
        annotations:
          summary: '{{ $value }} messages of cell {{ $labels.cell }} became dead letters in a quarter of an hour.'
          description: 'A consumer keeps failing. Tenants see the errors in /api/v1/dlq.'
          runbook: docs/operations/runbook.md#queengatedeadletters
      - alert: QueengateAcksFail
        expr: 'max by (cell) (rate(queen_cluster_ack_total{result="failed"}[15m]) / on (instance) rate(queen_cluster_ack_messages_total[15m]) * on (instance) group_left (cell) queengate_broker_info) > 0.2'
        for: 15m
        labels: {severity: info}
        annotations:
          summary: '{{ $value | humanizePercentage }} of the acknowledgements in cell {{ $labels.cell }} report a failure.'
          description: 'Consumers are rejecting messages. The access log names the tenant.'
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

  - name: queengate-capacity
    rules:
      - alert: QueengateCellOversold
        expr: 'max by (cell) (queengate_cell_committed_messages_per_second / queengate_cell_capacity_messages_per_second) > 1'
        for: 15m
        labels: {severity: info}
        annotations:
          summary: 'Cell {{ $labels.cell }} has sold {{ $value | humanizePercentage }} of its message rate.'
          description: 'Its clusters cannot all use their plans at once. Add a cell, or raise the capacity.'
          runbook: docs/operations/runbook.md#queengatecelloversold
      - alert: QueengateCellStorageOversold
        expr: 'max by (cell) (queengate_cell_committed_bytes) / max by (cell) (queengate_cell_capacity_bytes > 0) > 1'
        for: 15m
        labels: {severity: info}
        annotations:
          summary: 'Cell {{ $labels.cell }} has sold {{ $value | humanizePercentage }} of its disk.'
          description: 'The disk can fill before any cluster reaches its storage limit.'
          runbook: docs/operations/runbook.md#queengatecellstorageoversold
      - alert: QueengateCellNearCapacity
        expr: 'sum by (cell) (rate(queengate_broker_fuse_stored_total[15m]) * on (instance) group_left (cell) queengate_broker_info) / max by (cell) (queengate_cell_capacity_messages_per_second) > 0.8'
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Cell {{ $labels.cell }} stores messages at {{ $value | humanizePercentage }} of its capacity.'
          description: 'Move busy clusters to another cell before pushes are refused.'
          runbook: docs/operations/runbook.md#queengatecellnearcapacity
      - alert: QueengateCellDiskFilling
        expr: 'max by (cell) (queengate_broker_database_bytes * on (instance) group_left (cell) queengate_broker_info) / max by (cell) (queengate_cell_capacity_bytes > 0) > 0.8'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'The database of cell {{ $labels.cell }} fills {{ $value | humanizePercentage }} of its disk.'
          description: 'PostgreSQL stops when the disk is full. Enlarge it, or move clusters.'
          runbook: docs/operations/runbook.md#queengatecelldiskfilling
      - alert: QueengateCellDiskUnknown
        expr: 'max by (cell) (queengate_broker_database_bytes * on (instance) group_left (cell) queengate_broker_info) > 1024 * 1024 * 1024 and max by (cell) (queengate_cell_capacity_bytes) == 0'
        for: 15m
        labels: {severity: info}
        annotations:
          summary: 'The database of cell {{ $labels.cell }} has {{ $value | humanize1024 }}B, and the size of its disk is not set.'
          description: 'No alert can warn of a full disk until it is.'
          runbook: docs/operations/runbook.md#queengatecelldiskunknown
      - alert: QueengatePurgeBehind
        expr: 'max by (cell, table) (queengate_janitor_purge_overdue_seconds * on (instance) group_left (cell) queengate_broker_info) > 3 * 3600'
        for: 90m
        labels: {severity: warning}
        annotations:
          summary: 'Table {{ $labels.table }} of cell {{ $labels.cell }} has rows that expired {{ $value | humanizeDuration }} ago.'
          description: 'Its purge is switched off, fails or cannot keep up, so the table grows.'
          runbook: docs/operations/runbook.md#queengatepurgebehind
      - alert: QueengateControlPurgeBehind
        expr: 'max by (table) (queengate_control_purge_overdue_seconds) > 3 * 3600'
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: 'Table {{ $labels.table }} of the control database has rows that expired {{ $value | humanizeDuration }} ago.'
          description: 'Its purge fails or cannot keep up. The gateway log has the cause.'
          runbook: docs/operations/runbook.md#queengatecontrolpurgebehind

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
          description: 'Raise max_connections, or lower postgres.broker_pool and postgres.control_pool.'
          runbook: docs/operations/runbook.md#queengatepostgresconnections
      - alert: QueengateReplicationLag
        expr: 'pg_replication_lag_seconds > 30'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Standby {{ $labels.instance }} is {{ $value | humanizeDuration }} behind.'
          description: 'An asynchronous one would lose that much in a failover; a synchronous one that is this late slows every push.'
          runbook: docs/operations/runbook.md#queengatereplicationlag
      - alert: QueengateArchiverFailing
        # A command that hangs or is not found counts no failure, so the second half looks for writes that outlast archive_timeout.
        expr: >-
          (increase(pg_stat_archiver_failed_count[5m]) > 0 unless increase(pg_stat_archiver_archived_count[5m]) > 0)
          or (pg_stat_archiver_last_archive_age - (pg_settings_archive_timeout_seconds > 0) > 300
          and on (instance) rate(pg_stat_database_tup_updated[2m]) > 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'PostgreSQL at {{ $labels.instance }} does not archive its WAL.'
          description: 'New writes are in no backup, and WAL fills the disk. Check the archive and the PostgreSQL log.'
          runbook: docs/operations/runbook.md#queengatearchiverfailing
      - alert: QueengatePostgresLongTransaction
        expr: 'max by (instance) (pg_stat_activity_max_tx_duration{state!="idle"}) > 600'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'A transaction on {{ $labels.instance }} is open for {{ $value | humanizeDuration }}.'
          description: 'It blocks vacuum of cursors and partitions. Find it in pg_stat_activity; broker statements end after 30 s.'
          runbook: docs/operations/runbook.md#queengatepostgreslongtransaction
      - alert: QueengatePostgresDeadlocks
        expr: 'increase(pg_stat_database_deadlocks[15m]) > 5'
        labels: {severity: info}
        annotations:
          summary: 'Deadlocks on {{ $labels.instance }}.'
          description: 'The PostgreSQL log names the statements. Report it if they come from Queengate.'
          runbook: docs/operations/runbook.md#queengatepostgresdeadlocks
