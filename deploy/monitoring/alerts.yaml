# What a person should hear of. The object is one of Prometheus' operator; what is below `spec:` is
# a rules file for a Prometheus without it. The conditions are for one cluster in each namespace
# and job; docs/operations/ALERTS.md says what to do about each.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: ticketing
spec:
  groups:
    - name: ticketing
      rules:
        - alert: TicketingNoLeader
          expr: max by (namespace, job) (ticketing_active) == 0
          for: 15s
          labels:
            severity: critical
          annotations:
            summary: No node grants locks
            description: >-
              Nodes are up, and none of them may decide on requests. Elections take about a second;
              this lasts. Most likely there is no quorum.
        # With all nodes down there is nothing whose value an alert could be about, so these two are
        # about what is missing: `up == 0` for all nodes of a cluster, or no target any more.
        - alert: TicketingDown
          expr: >-
            max by (namespace, job) (last_over_time(ticketing_build_info[1d]))
            unless max by (namespace, job) (ticketing_build_info)
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: No node of a cluster answers
            description: >-
              Nodes reported within the last day, and none does now. Either all are down, or
              Prometheus does not reach their admin endpoints.
        - alert: TicketingAbsent
          expr: absent(last_over_time(ticketing_build_info[1d]))
          for: 5m
          labels:
            severity: critical
          annotations:
            summary: There is no cluster to watch
            description: >-
              No node has reported for a day. Either none runs, or Prometheus was never told where
              their admin endpoints are.
        # Prometheus knows the nodes and reaches none. This needs no earlier report, but a job with
        # "ticketing" in its name.
        - alert: TicketingUnreachable
          expr: >-
            max by (namespace, job) (up{job=~".*ticketing.*"}) == 0
            unless max by (namespace, job) (last_over_time(ticketing_build_info[1d]))
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: No node of a cluster can be scraped
            description: No node of this cluster has reported for a day, or ever.
        - alert: TicketingTokensStartedOver
          # Only the leader's counter never falls. The offset leaves out nodes that were scraped after it.
          expr: >-
            max by (namespace, job) (ticketing_tokens_granted_total and ticketing_active == 1)
            < max by (namespace, job) (max_over_time(ticketing_tokens_granted_total[1d] offset 2m))
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: Tokens have started over
            description: >-
              The newest token is below earlier ones: a cluster was bootstrapped on empty disks.
              Stores that check tokens refuse the new holders until their own records are reset.
        - alert: TicketingDiverged
          expr: sum by (namespace, job) (increase(ticketing_state_mismatches_total[1h])) > 0
          labels:
            severity: critical
          annotations:
            summary: Nodes have different lock tables
            description: The node that differs from the majority stops. Keep its data, and rebuild it.
        - alert: TicketingMemberMissing
          expr: >-
            count by (namespace, job) (ticketing_build_info)
            < max by (namespace, job) (ticketing_members{kind="voter"})
          for: 2m
          labels:
            severity: warning
          annotations:
            summary: A voter of the cluster does not answer
            description: One more failure may be one too many.
        - alert: TicketingNotReady
          expr: ticketing_ready == 0
          for: 2m
          labels:
            severity: warning
          annotations:
            summary: A node is not ready
            description: >-
              {{ $labels.pod }}{{ $labels.instance }} can't do its part; /readyz?verbose says why.
        - alert: TicketingPeerSilent
          expr: max by (namespace, job, peer) (ticketing_peer_last_contact_seconds) > 5
          for: 1m
          labels:
            severity: warning
          annotations:
            summary: A peer is silent
            description: The leader has not heard from {{ $labels.peer }} for {{ $value }} s.
        - alert: TicketingLeaderChanges
          expr: max by (namespace, job) (increase(ticketing_leader_changes_total[15m])) > 4
          labels:
            severity: warning
          annotations:
            summary: The leader changes often
            description: >-
              {{ $value }} changes in 15 minutes. Slow disks, a starved processor and a bad network
              look like this.
        - alert: TicketingDiskFull
          expr: ticketing_disk_free_bytes < 64 * 1024 * 1024
          for: 1m
          labels:
            severity: warning
          annotations:
            summary: A disk is full
            description: >-
              {{ $labels.pod }}{{ $labels.instance }} goes on with the files that it has. Make room
              before it needs more.
        - alert: TicketingDiskDamage
          expr: increase(ticketing_notices_total{topic="damage"}[1h]) > 0
          labels:
            severity: warning
          annotations:
            summary: A node has found a damaged file
            description: Have the disk of {{ $labels.pod }}{{ $labels.instance }} checked.
        # The two topics that are left out have alerts of their own.
        - alert: TicketingNotice
          expr: max by (namespace, job, topic) (ticketing_notice{topic!~"sticky_places|certificate_expiring|reload_failed"}) == 1
          for: 1m
          labels:
            severity: warning
          annotations:
            summary: The cluster has a notice for its operator
            description: The topic is {{ $labels.topic }}; "ticketing status" says what to do.
        - alert: TicketingStickyPlacesLow
          expr: max by (namespace, job) (ticketing_notice{topic="sticky_places"}) == 1
          for: 1m
          labels:
            severity: warning
          annotations:
            summary: Sticky locks and records take over 80 % of their places
            description: Runs of the largest user will be refused; "ticketing status" names it.
        - alert: TicketingDiskSlow
          expr: >-
            histogram_quantile(0.99, sum by (namespace, job, instance, pod, le)
            (rate(ticketing_log_sync_duration_seconds_bucket[5m]))) > 0.1
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: Syncing the log is slow
            description: >-
              One in a hundred syncs on {{ $labels.pod }}{{ $labels.instance }} takes {{ $value }} s
              or more; every grant waits for one.
        - alert: TicketingAdmissionClosed
          expr: max by (namespace, job, gate) (ticketing_admission_closed) == 1
          for: 1m
          labels:
            severity: warning
          annotations:
            summary: A limit is reached
            description: New requests are answered "busy" for want of room for {{ $labels.gate }}.
        # Only the nodes know a certificate's lifetime, so their notices decide whether a renewal is
        # late. There is no `for`, because a short-lived certificate may have only minutes left.
        - alert: TicketingCertificateEnding
          expr: |
            ticketing_certificate_remaining_seconds < 14 * 86400
            unless ignoring (file)
            max without (topic) (ticketing_notice{topic=~"certificate_expiring|certificate_expired"}) == 0
          labels:
            severity: warning
          annotations:
            summary: A certificate ends within two weeks
            description: Renew --{{ $labels.file }} of {{ $labels.pod }}{{ $labels.instance }} if "ticketing status" names that node.
        - alert: TicketingReloadRefused
          expr: ticketing_reloads_refused > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: A changed secret or certificate is not in use
            description: The log of {{ $labels.pod }}{{ $labels.instance }} says what is wrong with it.
        - alert: TicketingConnectionsNearLimit
          expr: ticketing_connections / ticketing_connections_max > 0.8
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: Connections are near their limit
            description: >-
              {{ $labels.pod }}{{ $labels.instance }} uses {{ $value | humanizePercentage }} of
              the client connections that it admits. Further clients are turned away. The limit is
              MAX_CONNECTIONS, or less if the node has too few open files.
        - alert: TicketingLeasesExpire
          expr: sum by (namespace, job) (increase(ticketing_leases_expired_total[10m])) > 10
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: Many leases end without a release
            description: >-
              Holders crash, or they do not renew and their work outlasts the lease. The leader's
              log names keys and holders.
        # A holder that is cut off or dead gets no refusal: its renewals stop, and its lease expires.
        - alert: TicketingRenewalsLost
          expr: >-
            sum by (namespace, job) (increase(ticketing_renewals_total{outcome="refused"}[10m])) > 0
            or sum by (namespace, job) (increase(ticketing_renewed_leases_expired_total[10m])) > 0
          labels:
            severity: warning
          annotations:
            summary: A holder has lost a lock that it was renewing
            description: >-
              A renewal was refused, or a renewed lease expired without a release. The work under
              that lock was probably interrupted.
        # Queues are empty for a moment after a failover, and between the attempts of a retrying job.
        # Young grants do not count: a rolling reboot has waiters for hours.
        - alert: TicketingEndlessLockBlocks
          expr: >-
            max by (namespace, job) (
            max_over_time(ticketing_endless_locks_with_waiters[2m])
            unless max_over_time(ticketing_endless_lock_blocking_age_seconds[2m]) < 30 * 60
            ) > 0
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: A lock without an end keeps others waiting
            description: >-
              It never expires, and may have been forgotten. `ticketing locks` shows its holder
              name and its waiters.
        # Only the serving leader reports jobs, so a stale node has no effect. While no node does, as in
        # a failover, the part after `or` keeps an alert firing, for up to an hour.
        - alert: TicketingJobFailed
          expr: >-
            max by (namespace, job, key) (ticketing_job_failed) > 0
            or max by (namespace, job, key) (ALERTS{alertname="TicketingJobFailed"})
            and on (namespace, job) last_over_time(ticketing_jobs[1h])
            unless on (namespace, job) ticketing_jobs
          labels:
            severity: warning
          annotations:
            summary: A job has failed
            description: >-
              A run of {{ or $labels.key "a job" }} failed or was interrupted. See `ticketing jobs --check`.
        - alert: TicketingJobOverdue
          expr: >-
            max by (namespace, job, key) (ticketing_job_overdue) > 0
            or max by (namespace, job, key) (ALERTS{alertname="TicketingJobOverdue"})
            and on (namespace, job) last_over_time(ticketing_jobs[1h])
            unless on (namespace, job) ticketing_jobs
          labels:
            severity: warning
          annotations:
            summary: A job is overdue
            description: >-
              The next run of {{ or $labels.key "a job" }} has not begun in time. See `ticketing jobs --check`.
        - alert: TicketingAuthFailures
          expr: >-
            sum by (namespace, job)
            (rate(ticketing_handshakes_failed_total{reason="auth"}[5m])) > 1
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: Clients show a wrong token
            description: >-
              {{ $value }} a second. A token was changed in one place only, or somebody guesses.
