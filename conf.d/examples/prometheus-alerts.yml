# Alerts for Prometheus, on the file for node_exporter or on /metrics of hbmgr web: docs/4-operate/monitoring.md.
# Name this file below rule_files in prometheus.yml.
groups:
  - name: opensvc-hb
    rules:
      # The file outlives the daemon, so its age shows a dead daemon.
      - alert: OpensvcHbSilent
        expr: time() - opensvc_hb_written_timestamp_seconds > 60
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }}: the daemon has written no metrics for {{ $value | humanizeDuration }}"
          description: "On that node: systemctl status opensvc-hb; journalctl -u opensvc-hb"

      # The page of hbmgr web answers without the daemon, with this one metric.
      - alert: OpensvcHbDaemonDown
        expr: opensvc_hb_up == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }}: the daemon does not answer"
          description: "On that node: systemctl status opensvc-hb; journalctl -u opensvc-hb"

      # If all nodes are off, no metric is left that could say so.
      - alert: OpensvcHbMetricsGone
        expr: present_over_time(opensvc_hb_up[1d]) unless opensvc_hb_up
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has no metrics any more"
          description: "See whether that node is up. For a node that was removed, this alert ends after a day."

      # The label `level` is a fault (error, warning), missing evidence (unknown) or a person's order (chosen).
      - alert: OpensvcHbNotWell
        expr: opensvc_hb_verdict{level!="well"} == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: not all is well, the verdict is: {{ $labels.level }}"
          description: "Each finding says what to do. On any node: hbmgr status"

      # A node that is down has no metrics at all; the other one counts.
      - alert: OpensvcHbServiceDown
        expr: >-
          sum by (service, nodes) (opensvc_hb_service_running) == 0
          and max by (service, nodes) (opensvc_hb_service_wanted) == 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.service }} runs on none of {{ $labels.nodes }}"
          description: "On one of them: hbmgr status {{ $labels.service }}"

      # The last metrics of a dead daemon do not count.
      - alert: OpensvcHbServiceTwice
        expr: >-
          sum by (service, nodes) (
            opensvc_hb_service_running
            * on (instance) group_left ()
            (time() - opensvc_hb_written_timestamp_seconds < bool 45)
          ) > 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.service }} runs on more than one of {{ $labels.nodes }}"
          description: "On each of them: hbmgr status {{ $labels.service }}"

      - alert: OpensvcHbTakeover
        expr: increase(opensvc_hb_takeovers_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has taken over services from another node"
          description: "On that node: hbmgr events SVC --explain"

      # Each node counts the alarms of the whole cluster. The last metrics of a dead daemon do not count.
      - alert: OpensvcHbAlarm
        expr: >-
          max by (nodes) (
            opensvc_hb_cluster_alarms and on (instance) (time() - opensvc_hb_written_timestamp_seconds < 45)
          ) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.nodes }}: hbmgr status shows {{ $value }} alarms"
          description: "Each says what to do. On any node: hbmgr status"
