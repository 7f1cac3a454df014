# An Alertmanager configuration that sends one page for one incident. See docs/monitoring.md.
# To extend an existing configuration, copy the entry of `routes`, the inhibition rules and the receivers.
route:
  receiver: vipward-ticket
  routes:
    - matchers: ['alertname =~ "Vipward.+"']
      receiver: vipward-ticket
      # With `alertname`, an outage never waits for the group_interval of a lesser alert.
      group_by: [job, cluster, alertname]
      group_wait: 1m
      group_interval: 5m
      repeat_interval: 24h
      routes:
        - matchers: ['alertname =~ "VipwardDown|VipwardTwoMasters"']
          receiver: vipward-page
          group_wait: 5s
          group_interval: 10s
          repeat_interval: 4h
        # The wait exceeds Prometheus's evaluation interval, so that an inhibiting alert can arrive first.
        - matchers: ['severity = "page"']
          receiver: vipward-page
          group_wait: 20s
          group_interval: 1m
          repeat_interval: 4h

# Nothing inhibits VipwardDown, VipwardTwoMasters or VipwardUnwatched.
inhibit_rules:
  - source_matchers: ['alertname = "VipwardDown"']
    target_matchers: ['alertname = "VipwardNoMaster"']
    equal: [job, cluster, group]
  - source_matchers: ['alertname =~ "VipwardDown|VipwardTwoMasters|VipwardNoMaster"']
    target_matchers: ['alertname = "VipwardAtRisk"']
    equal: [job, cluster, group]
  # Two masters fight over the VIP. VipwardDown is no source here, because the alarm may concern a different group.
  - source_matchers: ['alertname = "VipwardTwoMasters"']
    target_matchers: ['alertname = "VipwardPageAlarm"']
    equal: [job, cluster]
  - source_matchers: ['alertname = "VipwardUnwatched"']
    target_matchers: ['alertname = "VipwardSilent"']
    equal: [job, cluster]

# Replace the webhooks with your pager and your ticket system.
receivers:
  - name: vipward-page
    webhook_configs:
      - url: http://127.0.0.1:5001/page
  - name: vipward-ticket
    webhook_configs:
      - url: http://127.0.0.1:5001/ticket
