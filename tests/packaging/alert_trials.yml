# Series of two nodes, and the alerts that they must raise: read by `promtool test rules`.
# time() counts from 0 here, so a fresh time stamp is the minute's own.
rule_files:
  - prometheus-alerts.yml
evaluation_interval: 15s

tests:
  - name: all is well, and no alert
    interval: 15s
    input_series:
      - series: 'opensvc_hb_written_timestamp_seconds{instance="n1"}'
        values: "0+15x80"
      - series: 'opensvc_hb_written_timestamp_seconds{instance="n2"}'
        values: "0+15x80"
      - series: 'opensvc_hb_service_running{instance="n1", service="web", nodes="n1 n2"}'
        values: "1x80"
      - series: 'opensvc_hb_service_running{instance="n2", service="web", nodes="n1 n2"}'
        values: "0x80"
      - series: 'opensvc_hb_service_wanted{instance="n1", service="web", nodes="n1 n2"}'
        values: "1x80"
      - series: 'opensvc_hb_takeovers_total{instance="n2"}'
        values: "0x80"
      - series: 'opensvc_hb_cluster_alarms{instance="n2", nodes="n1 n2"}'
        values: "0x80"
    alert_rule_test:
      - {eval_time: 10m, alertname: OpensvcHbSilent, exp_alerts: []}
      - {eval_time: 10m, alertname: OpensvcHbServiceDown, exp_alerts: []}
      - {eval_time: 10m, alertname: OpensvcHbServiceTwice, exp_alerts: []}
      - {eval_time: 10m, alertname: OpensvcHbTakeover, exp_alerts: []}
      - {eval_time: 10m, alertname: OpensvcHbAlarm, exp_alerts: []}

  - name: the daemon of n1 dies after five minutes, n2 takes over; what n1 wrote last is no second instance
    interval: 15s
    input_series:
      - series: 'opensvc_hb_written_timestamp_seconds{instance="n1"}'
        values: "0+15x20 300x60"
      - series: 'opensvc_hb_written_timestamp_seconds{instance="n2"}'
        values: "0+15x80"
      - series: 'opensvc_hb_service_running{instance="n1", service="web", nodes="n1 n2"}'
        values: "1x80"
      - series: 'opensvc_hb_service_running{instance="n2", service="web", nodes="n1 n2"}'
        values: "0x20 1x60"
      - series: 'opensvc_hb_takeovers_total{instance="n2"}'
        values: "0x20 1x60"
    alert_rule_test:
      - eval_time: 10m
        alertname: OpensvcHbSilent
        exp_alerts:
          - exp_labels: {severity: critical, instance: n1}
            exp_annotations:
              summary: "n1: the daemon has written no metrics for 5m 0s"
              description: "On that node: systemctl status opensvc-hb; journalctl -u opensvc-hb"
      - eval_time: 10m
        alertname: OpensvcHbTakeover
        exp_alerts:
          - exp_labels: {severity: warning, instance: n2}
            exp_annotations:
              summary: "n2 has taken over services from another node"
              description: "On that node: hbmgr events SVC --explain"
      - {eval_time: 10m, alertname: OpensvcHbServiceTwice, exp_alerts: []}

  - name: a service runs on both nodes, another one on none
    interval: 15s
    input_series:
      - series: 'opensvc_hb_written_timestamp_seconds{instance="n1"}'
        values: "0+15x80"
      - series: 'opensvc_hb_written_timestamp_seconds{instance="n2"}'
        values: "0+15x80"
      - series: 'opensvc_hb_service_running{instance="n1", service="web", nodes="n1 n2"}'
        values: "1x80"
      - series: 'opensvc_hb_service_running{instance="n2", service="web", nodes="n1 n2"}'
        values: "1x80"
      - series: 'opensvc_hb_service_running{instance="n2", service="db", nodes="n1 n2"}'
        values: "0x80"
      - series: 'opensvc_hb_service_wanted{instance="n2", service="db", nodes="n1 n2"}'
        values: "1x80"
    alert_rule_test:
      - eval_time: 10m
        alertname: OpensvcHbServiceTwice
        exp_alerts:
          - exp_labels: {severity: critical, service: web, nodes: n1 n2}
            exp_annotations:
              summary: "web runs on more than one of n1 n2"
              description: "On each of them: hbmgr status web"
      - eval_time: 10m
        alertname: OpensvcHbServiceDown
        exp_alerts:
          - exp_labels: {severity: critical, service: db, nodes: n1 n2}
            exp_annotations:
              summary: "db runs on none of n1 n2"
              description: "On one of them: hbmgr status db"

  - name: both nodes count the same two alarms, which are one alert
    interval: 15s
    input_series:
      - series: 'opensvc_hb_written_timestamp_seconds{instance="n1"}'
        values: "0+15x80"
      - series: 'opensvc_hb_written_timestamp_seconds{instance="n2"}'
        values: "0+15x80"
      - series: 'opensvc_hb_cluster_alarms{instance="n1", nodes="n1 n2"}'
        values: "2x80"
      - series: 'opensvc_hb_cluster_alarms{instance="n2", nodes="n1 n2"}'
        values: "2x80"
    alert_rule_test:
      - eval_time: 10m
        alertname: OpensvcHbAlarm
        exp_alerts:
          - exp_labels: {severity: warning, nodes: n1 n2}
            exp_annotations:
              summary: "n1 n2: hbmgr status shows 2 alarms"
              description: "Each says what to do. On any node: hbmgr status"

  - name: behind the page, n1 has no daemon, n2 is gone, and n3 says that a service is held
    interval: 15s
    input_series:
      - series: 'opensvc_hb_up{instance="n1"}'
        values: "1x4 0x76"
      - series: 'opensvc_hb_up{instance="n2"}'
        values: "1x4 stale"
      - series: 'opensvc_hb_verdict{instance="n3", level="chosen"}'
        values: "1x80"
      - series: 'opensvc_hb_verdict{instance="n3", level="error"}'
        values: "0x80"
      - series: 'opensvc_hb_verdict{instance="n4", level="well"}'
        values: "1x80"
    promql_expr_test:
      - eval_time: 10m
        expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="OpensvcHbDaemonDown", instance="n1"}', value: 1}
          - {labels: '{alertname="OpensvcHbMetricsGone", instance="n2"}', value: 1}
          - {labels: '{alertname="OpensvcHbNotWell", instance="n3"}', value: 1}
