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

      - alert: RedlockNodeDown
        expr: redlock_node_state{state="down"} == 1 and ignoring (node, state) redlock_usable == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }} is down for {{ $labels.instance }}"
          description: "The other nodes still grant leases. /health names the cause."

      - alert: RedlockCallsFail
        expr: >
          increase(redlock_unreachable_total[1m]) + increase(redlock_queue_errors_total[1m]) > 0
          and redlock_usable == 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Calls of {{ $labels.instance }} fail, although its nodes reply"
          description: "Redis may be full or a replica, or the user may lack a right. The log names the cause."

      - alert: RedlockLeaseLost
        expr: >
          increase(redlock_lost_total[5m]) + increase(redlock_already_expired_total[5m])
          + increase(redlock_claims_lost_total[5m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has lost a lease or a claim"
          description: "Its work may be half done, or may have run at two places. The log names the resource."

      - alert: RedlockPrimaryChanged
        expr: count without (primary) (count_over_time(redlock_node_primary_info[5m])) > 1
        labels:
          severity: info
        annotations:
          summary: "The sentinels of {{ $labels.node }} name another primary"
          description: "Unless the failover was planned, look for the server that has failed."
