# `promtool test rules` with the rules of deploy/monitoring/alerts.yaml: an ordinary day, a lost
# quorum, a total outage, a cluster bootstrapped anew.
rule_files: [rules.yaml, suggested.yaml]
evaluation_interval: 5s
tests:
  - name: an election is no reason to wake anybody
    interval: 5s
    input_series:
      - series: ticketing_active{namespace="n", job="j", pod="ticketing-0"}
        values: 1x10 0x100
      - series: ticketing_active{namespace="n", job="j", pod="ticketing-1"}
        values: 0x12 1x98
    alert_rule_test:
      - {eval_time: 60s, alertname: TicketingNoLeader, exp_alerts: []}
      - {eval_time: 5m, alertname: TicketingNoLeader, exp_alerts: []}

  - name: no leader
    interval: 5s
    input_series:
      - series: ticketing_active{namespace="n", job="j", pod="ticketing-0"}
        values: 1x10 0x100
      - series: ticketing_active{namespace="n", job="j", pod="ticketing-1"}
        values: 0x110
      - series: ticketing_active{namespace="other", job="j", pod="ticketing-0"}
        values: 1x110
    alert_rule_test:
      - {eval_time: 60s, alertname: TicketingNoLeader, exp_alerts: []}
      - eval_time: 80s
        alertname: TicketingNoLeader
        exp_alerts:
          - exp_labels: {severity: critical, namespace: n, job: j}
            exp_annotations:
              summary: No node grants locks
              description: >-
                Nodes are up, and none of them may decide on requests. Elections take about a second;
                this lasts. Most likely there is no quorum.

  - name: all nodes of one cluster are down, and one node of another
    interval: 10s
    input_series:
      - series: ticketing_build_info{namespace="n", job="j", pod="ticketing-0", version="1"}
        values: 1x30 stale
      - series: ticketing_build_info{namespace="n", job="j", pod="ticketing-1", version="2"}
        values: 1x20 stale
      - series: ticketing_build_info{namespace="other", job="j", pod="ticketing-0", version="1"}
        values: 1x30 stale
      - series: ticketing_build_info{namespace="other", job="j", pod="ticketing-1", version="1"}
        values: 1x200
    alert_rule_test:
      - {eval_time: 5m, alertname: TicketingDown, exp_alerts: []}
      - eval_time: 7m
        alertname: TicketingDown
        exp_alerts: &down
          - exp_labels: {severity: critical, namespace: n, job: j}
            exp_annotations:
              summary: No node of a cluster answers
              description: >-
                Nodes reported within the last day, and none does now. Either all are down, or
                Prometheus does not reach their admin endpoints.
      - {eval_time: 30m, alertname: TicketingDown, exp_alerts: *down}
      - {eval_time: 30m, alertname: TicketingAbsent, exp_alerts: []}

  - name: no cluster was ever there
    interval: 10s
    input_series:
      - series: up{job="another"}
        values: 1x60
    alert_rule_test:
      - {eval_time: 4m, alertname: TicketingAbsent, exp_alerts: []}
      - eval_time: 6m
        alertname: TicketingAbsent
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: There is no cluster to watch
              description: >-
                No node has reported for a day. Either none runs, or Prometheus was never told where
                their admin endpoints are.
      - {eval_time: 6m, alertname: TicketingDown, exp_alerts: []}

  - name: one cluster never came up, while another one runs
    interval: 10s
    input_series:
      - series: up{namespace="n", job="ticketing", pod="ticketing-0"}
        values: 0x30
      - series: up{namespace="other", job="ticketing", pod="ticketing-0"}
        values: 0x30
      - series: up{namespace="other", job="ticketing", pod="ticketing-1"}
        values: 1x30
    alert_rule_test:
      - eval_time: 2m
        alertname: TicketingUnreachable
        exp_alerts:
          - exp_labels: {severity: critical, namespace: n, job: ticketing}
            exp_annotations:
              summary: No node of a cluster can be scraped
              description: No node of this cluster has reported for a day, or ever.

  - name: connections near the limit
    interval: 1m
    input_series:
      - series: ticketing_connections{pod="ticketing-0"}
        values: 800x10 900x10
      - series: ticketing_connections_max{pod="ticketing-0"}
        values: 1000x20
    alert_rule_test:
      - {eval_time: 12m, alertname: TicketingConnectionsNearLimit, exp_alerts: []}
      - eval_time: 18m
        alertname: TicketingConnectionsNearLimit
        exp_alerts:
          - exp_labels: {severity: warning, pod: ticketing-0}
            exp_annotations:
              summary: Connections are near their limit
              description: >-
                ticketing-0 uses 90% of the client connections that it admits. Further clients are
                turned away. The limit is MAX_CONNECTIONS, or less if the node has too few open files.

  - name: leases that expire all the time, and those of one host that crashed
    interval: 1m
    input_series:
      - series: ticketing_leases_expired_total{namespace="n", job="j"}
        values: 0+5x30
      - series: ticketing_leases_expired_total{namespace="once", job="j"}
        values: 0x12 500x18
    alert_rule_test:
      - eval_time: 20m
        alertname: TicketingLeasesExpire
        exp_alerts:
          - exp_labels: {severity: warning, namespace: n, job: j}
            exp_annotations:
              summary: Many leases end without a release
              description: >-
                Holders crash, or they do not renew and their work outlasts the lease. The leader's
                log names keys and holders.

  - name: a voter that nobody can ask any more
    interval: 5s
    input_series:
      - series: ticketing_build_info{namespace="n", job="j", pod="ticketing-0"}
        values: 1x100
      - series: ticketing_build_info{namespace="n", job="j", pod="ticketing-1"}
        values: 1x100
      - series: ticketing_build_info{namespace="n", job="j", pod="ticketing-2"}
        values: 1x10 stale
      - series: ticketing_members{namespace="n", job="j", pod="ticketing-0", kind="voter"}
        values: 3x100
    alert_rule_test:
      - {eval_time: 50s, alertname: TicketingMemberMissing, exp_alerts: []}
      - eval_time: 4m
        alertname: TicketingMemberMissing
        exp_alerts:
          - exp_labels: {severity: warning, namespace: n, job: j}
            exp_annotations:
              summary: A voter of the cluster does not answer
              description: One more failure may be one too many.

  - name: tokens that only grow, and tokens that start over
    interval: 30s
    input_series:
      # The follower is scraped after the leader, so it looks ahead.
      - series: ticketing_tokens_granted_total{namespace="good", job="j", pod="ticketing-0"}
        values: 0+100x400
      - series: ticketing_active{namespace="good", job="j", pod="ticketing-0"}
        values: 1x400
      - series: ticketing_tokens_granted_total{namespace="good", job="j", pod="ticketing-1"}
        values: 90+100x400
      # Only an empty node reports.
      - series: ticketing_tokens_granted_total{namespace="empty", job="j", pod="ticketing-0"}
        values: 100000+100x20 0x380
      - series: ticketing_active{namespace="empty", job="j", pod="ticketing-0"}
        values: 1x20 0x380
      - series: ticketing_tokens_granted_total{namespace="anew", job="j", pod="ticketing-0"}
        values: 100000+100x20 1+1x380
      - series: ticketing_active{namespace="anew", job="j", pod="ticketing-0"}
        values: 1x400
      # After two hours without a node, it returns to the floor of an earlier restore.
      - series: ticketing_tokens_granted_total{namespace="floor", job="j", pod="ticketing-0"}
        values: 1000000000+100x20 _x240 1000000001+1x140
      - series: ticketing_active{namespace="floor", job="j", pod="ticketing-0"}
        values: 1x20 _x240 1x140
    alert_rule_test:
      - {eval_time: 10m, alertname: TicketingTokensStartedOver, exp_alerts: []}
      - eval_time: 13m
        alertname: TicketingTokensStartedOver
        exp_alerts:
          - exp_labels: {severity: critical, namespace: anew, job: j}
            exp_annotations: &started_over
              summary: Tokens have started over
              description: >-
                The newest token is below earlier ones: a cluster was bootstrapped on empty disks.
                Stores that check tokens refuse the new holders until their own records are reset.
      - eval_time: 135m
        alertname: TicketingTokensStartedOver
        exp_alerts:
          - {exp_labels: {severity: critical, namespace: anew, job: j}, exp_annotations: *started_over}
          - {exp_labels: {severity: critical, namespace: floor, job: j}, exp_annotations: *started_over}

  - name: damage that is repaired at once, and an update that is not finished
    interval: 30s
    input_series:
      - series: ticketing_notices_total{namespace="n", job="j", pod="ticketing-0", topic="damage"}
        values: 0x4 1x20
      - series: ticketing_notice{namespace="n", job="j", pod="ticketing-0", topic="versions"}
        values: 0x4 1x20
    alert_rule_test:
      - {eval_time: 2m, alertname: TicketingDiskDamage, exp_alerts: []}
      - {eval_time: 2m, alertname: TicketingNotice, exp_alerts: []}
      - eval_time: 5m
        alertname: TicketingDiskDamage
        exp_alerts:
          - exp_labels: {severity: warning, namespace: n, job: j, pod: ticketing-0, topic: damage}
            exp_annotations:
              summary: A node has found a damaged file
              description: Have the disk of ticketing-0 checked.
      - eval_time: 5m
        alertname: TicketingNotice
        exp_alerts:
          - exp_labels: {severity: warning, namespace: n, job: j, topic: versions}
            exp_annotations:
              summary: The cluster has a notice for its operator
              description: The topic is versions; "ticketing status" says what to do.

  - name: records fill their places, which every node reports
    interval: 30s
    input_series:
      - series: ticketing_notice{namespace="n", job="j", pod="ticketing-0", topic="sticky_places"}
        values: 0x4 1x20
      - series: ticketing_notice{namespace="n", job="j", pod="ticketing-1", topic="sticky_places"}
        values: 0x4 1x20
    alert_rule_test:
      - {eval_time: 2m, alertname: TicketingStickyPlacesLow, exp_alerts: []}
      - {eval_time: 5m, alertname: TicketingNotice, exp_alerts: []}
      - eval_time: 5m
        alertname: TicketingStickyPlacesLow
        exp_alerts:
          - exp_labels: {severity: warning, namespace: n, job: j}
            exp_annotations:
              summary: Sticky locks and records take over 80 % of their places
              description: Runs of the largest user will be refused; "ticketing status" names it.

  - name: a node diverges and stops before it is scraped
    interval: 30s
    input_series:
      - series: ticketing_state_mismatches_total{namespace="n", job="j", pod="ticketing-0"}
        values: 0x10 stale
      - series: ticketing_state_mismatches_total{namespace="n", job="j", pod="ticketing-1"}
        values: 0x10 1x20
    alert_rule_test:
      - {eval_time: 4m, alertname: TicketingDiverged, exp_alerts: []}
      - eval_time: 7m
        alertname: TicketingDiverged
        exp_alerts:
          - exp_labels: {severity: critical, namespace: n, job: j}
            exp_annotations:
              summary: Nodes have different lock tables
              description: The node that differs from the majority stops. Keep its data, and rebuild it.

  - name: a certificate nears its end, is renewed with a wrong file, and then with a right one
    interval: 1m
    input_series:
      - series: ticketing_certificate_remaining_seconds{pod="ticketing-0", file="tls-cert"}
        values: 1210200-60x30 7776000-60x10
      - series: ticketing_certificate_remaining_seconds{pod="ticketing-0", file="peer-tls-ca"}
        values: 300000000-60x41
      - series: ticketing_reloads_refused{pod="ticketing-0"}
        values: 0x19 1x10 0x10
    alert_rule_test:
      - {eval_time: 9m, alertname: TicketingCertificateEnding, exp_alerts: []}
      - eval_time: 18m
        alertname: TicketingCertificateEnding
        exp_alerts:
          - exp_labels: {severity: warning, pod: ticketing-0, file: tls-cert}
            exp_annotations:
              summary: A certificate ends within two weeks
              description: Renew --tls-cert of ticketing-0 if "ticketing status" names that node.
      - {eval_time: 22m, alertname: TicketingReloadRefused, exp_alerts: []}
      - eval_time: 28m
        alertname: TicketingReloadRefused
        exp_alerts:
          - exp_labels: {severity: warning, pod: ticketing-0}
            exp_annotations:
              summary: A changed secret or certificate is not in use
              description: The log of ticketing-0 says what is wrong with it.
      - {eval_time: 35m, alertname: TicketingCertificateEnding, exp_alerts: []}
      - {eval_time: 35m, alertname: TicketingReloadRefused, exp_alerts: []}

  - name: a certificate of one hour is renewed early, then late, and then not at all
    interval: 1m
    input_series:
      - series: ticketing_certificate_remaining_seconds{pod="ticketing-0", file="tls-cert"}
        values: 3600-60x39 3600-60x56 3600-60x70
      - series: ticketing_certificate_remaining_seconds{pod="ticketing-0", file="peer-tls-ca"}
        values: 300000000-60x167
      - series: ticketing_notice{pod="ticketing-0", topic="certificate_expiring"}
        values: 0x154 1x2 0x9
      - series: ticketing_notice{pod="ticketing-0", topic="certificate_expired"}
        values: 0x157 1x9
      - series: ticketing_notice{pod="ticketing-0", topic="versions"}
        values: 1x167
    alert_rule_test:
      - {eval_time: 39m, alertname: TicketingCertificateEnding, exp_alerts: []}
      - {eval_time: 96m, alertname: TicketingCertificateEnding, exp_alerts: []}
      - {eval_time: 154m, alertname: TicketingCertificateEnding, exp_alerts: []}
      - eval_time: 155m
        alertname: TicketingCertificateEnding
        exp_alerts:
          - exp_labels: {severity: warning, pod: ticketing-0, file: tls-cert}
            exp_annotations:
              summary: A certificate ends within two weeks
              description: Renew --tls-cert of ticketing-0 if "ticketing status" names that node.
      - eval_time: 165m
        alertname: TicketingCertificateEnding
        exp_alerts:
          - exp_labels: {severity: warning, pod: ticketing-0, file: tls-cert}
            exp_annotations:
              summary: A certificate ends within two weeks
              description: Renew --tls-cert of ticketing-0 if "ticketing status" names that node.

  - name: of two certificates of 90 days, one is renewed with 30 days left, and one is five days late
    interval: 1m
    input_series:
      - series: ticketing_certificate_remaining_seconds{pod="ticketing-0", file="tls-cert"}
        values: 2592300-60x9 7776000-60x20
      - series: ticketing_certificate_remaining_seconds{pod="ticketing-1", file="tls-cert"}
        values: 2160600-60x19 7776000-60x10
    alert_rule_test:
      - {eval_time: 9m, alertname: CertificateNotRenewed, exp_alerts: []}
      - eval_time: 11m
        alertname: CertificateNotRenewed
        exp_alerts:
          - exp_labels: {severity: warning, pod: ticketing-1, file: tls-cert}
      - {eval_time: 11m, alertname: TicketingCertificateEnding, exp_alerts: []}
      - {eval_time: 21m, alertname: CertificateNotRenewed, exp_alerts: []}

  - name: a disk that fills
    interval: 30s
    input_series:
      - series: ticketing_disk_free_bytes{namespace="n", job="j", pod="ticketing-0"}
        values: 1e9x4 1e6x20
      - series: ticketing_disk_free_bytes{namespace="n", job="j", pod="ticketing-1"}
        values: 1e9x24
    alert_rule_test:
      - {eval_time: 2m, alertname: TicketingDiskFull, exp_alerts: []}
      - eval_time: 5m
        alertname: TicketingDiskFull
        exp_alerts:
          - exp_labels: {severity: warning, namespace: n, job: j, pod: ticketing-0}
            exp_annotations:
              summary: A disk is full
              description: >-
                ticketing-0 goes on with the files that it has. Make room before it needs more.

  - name: a refused renewal and a holder that stops renewing, beside locks that last
    interval: 30s
    input_series:
      - series: ticketing_renewals_total{namespace="n", job="lasting", outcome="renewed"}
        values: 0+100x10 0+100x49
      - series: ticketing_renewals_total{namespace="n", job="lasting", outcome="refused"}
        values: 7x10 0x49
      - series: ticketing_renewed_leases_expired_total{namespace="n", job="lasting"}
        values: 0x60
      - series: ticketing_renewals_total{namespace="n", job="refused", outcome="refused"}
        values: 0x10 1x49
      - series: ticketing_renewed_leases_expired_total{namespace="n", job="silent"}
        values: 0x10 1x49
    alert_rule_test:
      - {eval_time: 5m, alertname: TicketingRenewalsLost, exp_alerts: []}
      - eval_time: 7m
        alertname: TicketingRenewalsLost
        exp_alerts:
          - exp_labels: {severity: warning, namespace: n, job: refused}
            exp_annotations: &lost
              summary: A holder has lost a lock that it was renewing
              description: >-
                A renewal was refused, or a renewed lease expired without a release. The work under
                that lock was probably interrupted.
          - exp_labels: {severity: warning, namespace: n, job: silent}
            exp_annotations: *lost
      - {eval_time: 20m, alertname: TicketingRenewalsLost, exp_alerts: []}

  - name: an endless lock that has waiters across a failover, beside one that has them briefly
    interval: 1m
    input_series:
      - series: ticketing_endless_locks_with_waiters{namespace="n", job="forgotten", pod="ticketing-0"}
        values: 1x7 0x30
      - series: ticketing_endless_locks_with_waiters{namespace="n", job="forgotten", pod="ticketing-1"}
        values: 0x8 1x11 0x17
      - series: ticketing_endless_locks_with_waiters{namespace="n", job="brief", pod="ticketing-0"}
        values: 1x9 0x28
    alert_rule_test:
      - {eval_time: 14m, alertname: TicketingEndlessLockBlocks, exp_alerts: []}
      - eval_time: 16m
        alertname: TicketingEndlessLockBlocks
        exp_alerts:
          - exp_labels: {severity: warning, namespace: n, job: forgotten}
            exp_annotations: &endless
              summary: A lock without an end keeps others waiting
              description: >-
                It never expires, and may have been forgotten. `ticketing locks` shows its holder
                name and its waiters.
      - {eval_time: 25m, alertname: TicketingEndlessLockBlocks, exp_alerts: []}

  - name: a rolling reboot whose permits change hands, beside one whose machine does not come back
    interval: 1m
    input_series:
      - series: ticketing_endless_locks_with_waiters{namespace="n", job="healthy", pod="ticketing-0"}
        values: 1x60
      - series: ticketing_endless_lock_blocking_age_seconds{namespace="n", job="healthy", pod="ticketing-0"}
        values: 0+60x20 0+60x20 0+60x20
      - series: ticketing_endless_locks_with_waiters{namespace="n", job="stuck", pod="ticketing-0"}
        values: 1x60
      - series: ticketing_endless_lock_blocking_age_seconds{namespace="n", job="stuck", pod="ticketing-0"}
        values: 0+60x60
      - series: ticketing_endless_lock_blocking_age_seconds{namespace="n", job="stuck", pod="ticketing-1"}
        values: 0x60
    alert_rule_test:
      - {eval_time: 44m, alertname: TicketingEndlessLockBlocks, exp_alerts: []}
      - eval_time: 46m
        alertname: TicketingEndlessLockBlocks
        exp_alerts:
          - exp_labels: {severity: warning, namespace: n, job: stuck}
            exp_annotations: *endless

  # Node 0 leads until 3m, none until 12m, and then node 1. Node 0 is back at 20m, and both are seen once.
  - name: failovers neither clear, double nor revive the alert of a job
    interval: 1m
    input_series:
      - series: ticketing_jobs{namespace="n", job="j", pod="ticketing-0", state="ok"}
        values: 1x3 stale _x15 1x10
      - series: ticketing_jobs{namespace="n", job="j", pod="ticketing-1", state="ok"}
        values: _x12 1x8 stale
      - series: ticketing_job_failed{namespace="n", job="j", pod="ticketing-0", key="backup"}
        values: 1x3 stale _x15 1 1 0x8
      - series: ticketing_job_failed{namespace="n", job="j", pod="ticketing-1", key="backup"}
        values: _x12 1x8 stale
      - series: ticketing_job_failed{namespace="n", job="j", pod="ticketing-0", key="fixed"}
        values: 1 1 0 0 stale
      - series: ticketing_job_failed{namespace="n", job="j", pod="ticketing-0", key="retired"}
        values: 1 1 stale
      - series: ticketing_job_overdue{namespace="n", job="j", pod="ticketing-0", key="backup"}
        values: 1x3 stale _x15 1 1 0x8
      - series: ticketing_job_overdue{namespace="n", job="j", pod="ticketing-1", key="backup"}
        values: _x12 1x8 stale
      - series: ticketing_job_overdue{namespace="n", job="j", pod="ticketing-0", key="fixed"}
        values: 1 1 0 0 stale
      - series: ticketing_job_overdue{namespace="n", job="j", pod="ticketing-0", key="retired"}
        values: 1 1 stale
    alert_rule_test:
      - eval_time: 3m
        alertname: TicketingJobFailed
        exp_alerts: &failed
          - exp_labels: {severity: warning, namespace: n, job: j, key: backup}
            exp_annotations:
              summary: A job has failed
              description: A run of backup failed or was interrupted. See `ticketing jobs --check`.
      - {eval_time: 4m, alertname: TicketingJobFailed, exp_alerts: *failed}
      - {eval_time: 11m, alertname: TicketingJobFailed, exp_alerts: *failed}
      - {eval_time: 12m, alertname: TicketingJobFailed, exp_alerts: *failed}
      - {eval_time: 20m, alertname: TicketingJobFailed, exp_alerts: *failed}
      - {eval_time: 22m, alertname: TicketingJobFailed, exp_alerts: []}
      - eval_time: 3m
        alertname: TicketingJobOverdue
        exp_alerts: &overdue
          - exp_labels: {severity: warning, namespace: n, job: j, key: backup}
            exp_annotations:
              summary: A job is overdue
              description: The next run of backup has not begun in time. See `ticketing jobs --check`.
      - {eval_time: 4m, alertname: TicketingJobOverdue, exp_alerts: *overdue}
      - {eval_time: 11m, alertname: TicketingJobOverdue, exp_alerts: *overdue}
      - {eval_time: 12m, alertname: TicketingJobOverdue, exp_alerts: *overdue}
      - {eval_time: 20m, alertname: TicketingJobOverdue, exp_alerts: *overdue}
      - {eval_time: 22m, alertname: TicketingJobOverdue, exp_alerts: []}

  - name: a scrape without keys fires one alert, which ends an hour after its cluster
    interval: 1m
    input_series:
      - series: ticketing_jobs{namespace="n", job="j", pod="ticketing-0", state="failed"}
        values: 2 stale
      - series: ticketing_job_failed{namespace="n", job="j", pod="ticketing-0"}
        values: 2 stale
      - series: ticketing_jobs{namespace="other", job="j", pod="ticketing-0", state="ok"}
        values: 1x70
    alert_rule_test:
      - eval_time: 59m
        alertname: TicketingJobFailed
        exp_alerts:
          - exp_labels: {severity: warning, namespace: n, job: j}
            exp_annotations:
              summary: A job has failed
              description: A run of a job failed or was interrupted. See `ticketing jobs --check`.
      - {eval_time: 61m, alertname: TicketingJobFailed, exp_alerts: []}
