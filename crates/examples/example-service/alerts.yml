# Alerts for the metrics in src/metrics.rs. Add this file to `rule_files` of Prometheus, and scrape at least every 30 s.
# A resource that is only busy fires none of them.
groups:
  - name: redlock
    rules:
      # A failover or a restart is over in less than a minute.
      - alert: RedlockUnusable
        expr: redlock_usable == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} gets no leases, because no majority of its nodes is usable"
          description: "/health names the cause for each node."

      # Short outages do not last for the minute above. If they take the process out of a load balancer, no call fails here.
      - alert: RedlockFlapping
        expr: resets(redlock_usable[10m]) >= 3
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has lost the majority of its nodes three times in ten minutes"
          description: "The log names the cause of each outage."

      # If the target has a label `node` of its own, Prometheus renames ours to `exported_node`.
      - alert: RedlockNodeDown
        expr: redlock_node_down_seconds > 0 unless on (job, instance) redlock_usable == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ or $labels.exported_node $labels.node }} grants no leases to {{ $labels.instance }}"
          description: "The other nodes still do. /health and redlock_node_down_info name the cause."

      # After a failover or a restart, a replica may need minutes to load its copy. A server that has never had a replica
      # needs no protection against a failover, and so does not count as unprotected.
      - alert: RedlockProtectionOff
        expr: redlock_node_unprotected == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The {{ $labels.hazard }} protection of {{ or $labels.exported_node $labels.node }} is off for {{ $labels.instance }}"
          description: "Locking goes on, and that failure can give a second holder. The log and redlock check name the cause."

      # Calls that find their resource busy count on neither side.
      - record: redlock:failed_calls:total
        expr: redlock_unreachable_total + redlock_evicting_total + redlock_queue_errors_total

      - record: redlock:successful_calls:total
        expr: >
          redlock_acquired_total + redlock_items_added_total + redlock_items_claimed_total
          + redlock_items_completed_total + redlock_items_given_back_total

      # More than 5 % of the calls fail. With little traffic, one failover would be enough for that. So calls must also
      # have failed in three different minutes, which need not follow each other.
      - alert: RedlockCallsFail
        expr: >
          rate(redlock:failed_calls:total[5m])
          / (rate(redlock:failed_calls:total[5m]) + rate(redlock:successful_calls:total[5m])) > 0.05
          and count_over_time((redlock:failed_calls:total > redlock:failed_calls:total offset 1m)[15m:1m]) >= 3
        labels:
          severity: critical
        annotations:
          summary: "{{ $value | humanizePercentage }} of the calls of {{ $labels.instance }} fail"
          description: "If redlock_overloaded_total grows, the process makes more calls than Redis can take. If redlock_evicting_total grows, Redis is evicting keys. Otherwise Redis may be away at times or refuse writes, or the user may lack a right. The log names the cause."

      - alert: RedlockLeaseLost
        expr: >
          increase(redlock_lost_total[5m]) + increase(redlock_already_expired_total[5m])
          + increase(redlock_claims_lost_total[5m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has lost a lease or a claim"
          description: "Its work may be half done, or may have run at two places. The log names the resource."

      # Set the limit above your longest work. A leader holds its lease for good, so src/metrics.rs leaves that out.
      - alert: RedlockLeaseHeldLong
        expr: redlock_oldest_lease_seconds > 300
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has held a lease for {{ $value | humanizeDuration }}"
          description: "Its work may hang, and keeps the resource locked. redlock_oldest_lease_info names the resource."

      - alert: RedlockPrimaryChanged
        expr: count without (primary, exported_primary) (count_over_time(redlock_node_primary_info[5m])) > 1
        labels:
          severity: info
        annotations:
          summary: "The sentinels of {{ or $labels.exported_node $labels.node }} name another primary"
          description: "Unless the failover was planned, look for the server that has failed."
