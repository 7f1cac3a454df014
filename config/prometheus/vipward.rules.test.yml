# Tests of the alert rules: `promtool test rules vipward.rules.test.yml`, in this directory.
#
# One job scrapes two clusters that have a group of the same name. In each test something is wrong in web-prod, and
# mail-prod is healthy: an alert that names mail-prod, or counts its nodes, fails the test. A runbook URL may point to
# mail-prod only if no daemon of web-prod is running.
rule_files:
  - vipward.rules.yml

evaluation_interval: 15s

tests:
  - name: no rule fires in a healthy cluster
    interval: 15s
    input_series:
      - {series: 'up{job="vipward",instance="web-a"}', values: '1x80'}
      - {series: 'up{job="vipward",instance="web-b"}', values: '1x80'}
      - {series: 'up{job="vipward",instance="mail-a"}', values: '1x80'}
      - {series: 'vipward_info{job="vipward",instance="web-a",cluster="web-prod",node="lb-a",version="1"}', values: '1x80'}
      - {series: 'vipward_info{job="vipward",instance="web-b",cluster="web-prod",node="lb-b",version="1"}', values: '1x80'}
      - {series: 'vipward_info{job="vipward",instance="mail-a",cluster="mail-prod",node="lb-a",version="1"}', values: '1x80'}
      - {series: 'vipward_verdict{job="vipward",instance="web-a",group="web",level="ok"}', values: '1x80'}
      - {series: 'vipward_verdict{job="vipward",instance="web-a",group="web",level="down"}', values: '0x80'}
      - {series: 'vipward_verdict{job="vipward",instance="web-a",group="web",level="at-risk"}', values: '0x80'}
      - {series: 'vipward_verdict{job="vipward",instance="web-a",group="web",level="cut-off"}', values: '0x80'}
      - {series: 'vipward_verdict{job="vipward",instance="web-a",group="web",level="refused"}', values: '0x80'}
      - {series: 'vipward_role{job="vipward",instance="web-a",group="web",role="master"}', values: '1x80'}
      - {series: 'vipward_role{job="vipward",instance="web-b",group="web",role="master"}', values: '0x80'}
      - {series: 'vipward_role{job="vipward",instance="mail-a",group="web",role="master"}', values: '1x80'}
      - {series: 'vipward_alarms{job="vipward",instance="web-a",severity="page"}', values: '0x80'}
      - {series: 'vipward_alarms{job="vipward",instance="web-a",severity="ticket"}', values: '0x80'}
      - {series: 'vipward_alarms{job="vipward",instance="web-a",severity="note"}', values: '1x80'}
      # Noise from the network, and calls that succeed or lose a race.
      - {series: 'vipward_messages_rejected_total{job="vipward",instance="web-a",reason="malformed"}', values: '0+9x80'}
      - {series: 'vipward_messages_rejected_total{job="vipward",instance="web-a",reason="bad-mac"}', values: '0x80'}
      - {series: 'vipward_cloud_calls_total{job="vipward",instance="web-a",operation="DescribeAddresses",outcome="ok"}', values: '0+9x80'}
      - {series: 'vipward_cloud_calls_total{job="vipward",instance="web-a",operation="PutObject",outcome="refused"}', values: '0+9x80'}
    alert_rule_test:
      - {eval_time: 18m, alertname: VipwardDown, exp_alerts: []}
      - {eval_time: 18m, alertname: VipwardAtRisk, exp_alerts: []}
      - {eval_time: 18m, alertname: VipwardCutOff, exp_alerts: []}
      - {eval_time: 18m, alertname: VipwardRefused, exp_alerts: []}
      - {eval_time: 18m, alertname: VipwardNoMaster, exp_alerts: []}
      - {eval_time: 18m, alertname: VipwardTwoMasters, exp_alerts: []}
      - {eval_time: 18m, alertname: VipwardPageAlarm, exp_alerts: []}
      - {eval_time: 18m, alertname: VipwardTicketAlarm, exp_alerts: []}
      - {eval_time: 18m, alertname: VipwardSilent, exp_alerts: []}
      - {eval_time: 18m, alertname: VipwardUnwatched, exp_alerts: []}
      - {eval_time: 18m, alertname: VipwardMessagesRefused, exp_alerts: []}
      - {eval_time: 18m, alertname: VipwardCallsFail, exp_alerts: []}

  - name: a brief failover does not page, but an outage does
    interval: 15s
    input_series:
      - {series: 'vipward_info{job="vipward",instance="web-a",cluster="web-prod",node="lb-a",version="1"}', values: '1x40'}
      - {series: 'vipward_info{job="vipward",instance="web-b",cluster="web-prod",node="lb-b",version="1"}', values: '1x40'}
      - {series: 'vipward_info{job="vipward",instance="mail-a",cluster="mail-prod",node="lb-a",version="1"}', values: '1x40'}
      # Down for one scrape after a minute, and from the third minute on. Two nodes say it, and it is one alert.
      - {series: 'vipward_verdict{job="vipward",instance="web-a",group="web",level="down"}', values: '0x3 1 0x6 1x29'}
      - {series: 'vipward_verdict{job="vipward",instance="web-b",group="web",level="down"}', values: '0x3 1 0x6 1x29'}
      - {series: 'vipward_verdict{job="vipward",instance="mail-a",group="web",level="down"}', values: '0x40'}
    alert_rule_test:
      - {eval_time: 1m30s, alertname: VipwardDown, exp_alerts: []}
      - eval_time: 5m
        alertname: VipwardDown
        exp_alerts:
          - exp_labels: {job: vipward, cluster: web-prod, group: web, severity: page}
            exp_annotations:
              summary: "web-prod: clients of group web are not served; run `sudo vipward status` on any node"
              runbook_url: "http://web-a/runbook#status-down"

  - name: no standby can take over
    interval: 15s
    input_series:
      - {series: 'vipward_info{job="vipward",instance="web-a",cluster="web-prod",node="lb-a",version="1"}', values: '1x40'}
      - {series: 'vipward_info{job="vipward",instance="mail-a",cluster="mail-prod",node="lb-a",version="1"}', values: '1x40'}
      - {series: 'vipward_verdict{job="vipward",instance="web-a",group="web",level="at-risk"}', values: '1x40'}
      - {series: 'vipward_verdict{job="vipward",instance="mail-a",group="web",level="at-risk"}', values: '0x40'}
    alert_rule_test:
      - {eval_time: 1m30s, alertname: VipwardAtRisk, exp_alerts: []}
      - eval_time: 5m
        alertname: VipwardAtRisk
        exp_alerts:
          - exp_labels: {job: vipward, cluster: web-prod, group: web, severity: page}
            exp_annotations:
              summary: "web-prod: the next failure may cause an outage of group web; run `sudo vipward status` on any node"
              runbook_url: "http://web-a/runbook#status-at-risk"

  - name: a page names each node's cause, and no cause of a different cluster
    interval: 15s
    input_series:
      - {series: 'up{job="vipward",instance="web-a"}', values: '1x40'}
      - {series: 'up{job="vipward",instance="web-b"}', values: '1x40'}
      - {series: 'up{job="vipward",instance="web-c"}', values: '1x4 0x36'}
      - {series: 'vipward_info{job="vipward",instance="web-a",cluster="web-prod",node="lb-a",version="1"}', values: '1x40'}
      - {series: 'vipward_info{job="vipward",instance="web-b",cluster="web-prod",node="lb-b",version="1"}', values: '1x40'}
      - {series: 'vipward_info{job="vipward",instance="web-c",cluster="web-prod",node="lb-c",version="1"}', values: '1x4 stale'}
      - {series: 'vipward_info{job="vipward",instance="mail-a",cluster="mail-prod",node="lb-a",version="1"}', values: '1x40'}
      - {series: 'vipward_verdict{job="vipward",instance="web-a",group="web",level="down"}', values: '1x40'}
      - {series: 'vipward_role{job="vipward",instance="web-a",group="web",role="master"}', values: '1x40'}
      - {series: 'vipward_probe_state{job="vipward",instance="web-b",group="web"}', values: '0x40'}
      - {series: 'vipward_alarm{job="vipward",instance="web-a",name="preflight"}', values: '1x40'}
      - {series: 'vipward_alarm{job="vipward",instance="web-a",name="clock"}', values: '1x40'}
      - {series: 'vipward_certificate_worse{job="vipward",instance="web-b"}', values: '1x40'}
      - {series: 'vipward_check_state{job="vipward",instance="web-a",check="nginx"}', values: '1x40'}
      - {series: 'vipward_check_state{job="vipward",instance="web-b",check="nginx"}', values: '0x40'}
      - {series: 'vipward_check_state{job="vipward",instance="mail-a",check="postfix"}', values: '0x40'}
      - {series: 'vipward_standing{job="vipward",instance="web-a",standing="ready"}', values: '1x40'}
      - {series: 'vipward_standing{job="vipward",instance="web-b",standing="quarantined"}', values: '1x40'}
    alert_rule_test:
      - eval_time: 5m
        alertname: VipwardDown
        exp_alerts:
          - exp_labels: {job: vipward, cluster: web-prod, group: web, severity: page}
            exp_annotations:
              summary: "web-prod: clients of group web are not served (lb-a: alarm preflight, lb-a: the probe of its VIP fails, lb-b: a certificate is wrong or expired, lb-b: check nginx fails, lb-b: quarantined, lb-c: not responding); run `sudo vipward status` on any node"
              runbook_url: "http://web-a/runbook#status-down"

  - name: an isolated former master does not page while a new master serves
    interval: 15s
    input_series:
      - {series: 'vipward_info{job="vipward",instance="web-a",cluster="web-prod",node="lb-a",version="1"}', values: '1x40'}
      - {series: 'vipward_info{job="vipward",instance="web-b",cluster="web-prod",node="lb-b",version="1"}', values: '1x40'}
      - {series: 'vipward_verdict{job="vipward",instance="web-a",group="web",level="cut-off"}', values: '1x40'}
      - {series: 'vipward_verdict{job="vipward",instance="web-b",group="web",level="cut-off"}', values: '0x40'}
      - {series: 'vipward_role{job="vipward",instance="web-a",group="web",role="master"}', values: '0x40'}
      - {series: 'vipward_role{job="vipward",instance="web-b",group="web",role="master"}', values: '1x40'}
      - {series: 'vipward_alarms{job="vipward",instance="web-a",severity="page"}', values: '1x40'}
      - {series: 'vipward_alarm{job="vipward",instance="web-a",name="no-majority"}', values: '1x40'}
    alert_rule_test:
      - {eval_time: 5m, alertname: VipwardPageAlarm, exp_alerts: []}
      - {eval_time: 5m, alertname: VipwardNoMaster, exp_alerts: []}
      - eval_time: 5m
        alertname: VipwardCutOff
        exp_alerts:
          - exp_labels: {job: vipward, instance: web-a, cluster: web-prod, node: lb-a, severity: ticket}
            exp_annotations:
              summary: "web-prod: lb-a has no quorum; run `sudo vipward status` there to see which links are down"
              runbook_url: "http://web-a/runbook#status-cut-off"

  - name: a node has a different key
    interval: 15s
    input_series:
      - {series: 'vipward_info{job="vipward",instance="web-b",cluster="web-prod",node="lb-b",version="1"}', values: '1x40'}
      - {series: 'vipward_verdict{job="vipward",instance="web-b",group="web",level="refused"}', values: '1x40'}
      # The alarm tells of it, and one alert is enough.
      - {series: 'vipward_alarm{job="vipward",instance="web-b",name="refused"}', values: '1x40'}
      - {series: 'vipward_messages_rejected_total{job="vipward",instance="web-b",reason="bad-mac"}', values: '0+75x40'}
    alert_rule_test:
      - {eval_time: 9m, alertname: VipwardMessagesRefused, exp_alerts: []}
      - eval_time: 5m
        alertname: VipwardRefused
        exp_alerts:
          - exp_labels: {job: vipward, instance: web-b, cluster: web-prod, node: lb-b, severity: ticket}
            exp_annotations:
              summary: "web-prod: lb-b is rejected by its peers; run `sudo vipward status` there to see the mismatch"
              runbook_url: "http://web-b/runbook#status-refused"

  - name: a group has no master, though another cluster's group of that name has one
    interval: 15s
    input_series:
      - {series: 'vipward_info{job="vipward",instance="web-a",cluster="web-prod",node="lb-a",version="1"}', values: '1x40'}
      - {series: 'vipward_info{job="vipward",instance="web-b",cluster="web-prod",node="lb-b",version="1"}', values: '1x40'}
      - {series: 'vipward_info{job="vipward",instance="mail-a",cluster="mail-prod",node="lb-a",version="1"}', values: '1x40'}
      - {series: 'vipward_role{job="vipward",instance="web-a",group="web",role="master"}', values: '0x40'}
      - {series: 'vipward_role{job="vipward",instance="web-b",group="web",role="master"}', values: '0x40'}
      - {series: 'vipward_role{job="vipward",instance="mail-a",group="web",role="master"}', values: '1x40'}
      - {series: 'vipward_verdict{job="vipward",instance="mail-a",group="web",level="ok"}', values: '1x40'}
    alert_rule_test:
      - {eval_time: 45s, alertname: VipwardNoMaster, exp_alerts: []}
      - eval_time: 5m
        alertname: VipwardNoMaster
        exp_alerts:
          - exp_labels: {job: vipward, cluster: web-prod, group: web, severity: page}
            exp_annotations:
              summary: "web-prod: group web has no master, so its VIPs cannot move; run `sudo vipward status` on any node"
              runbook_url: "http://web-a/runbook#the-group-has-no-master"

  - name: a standby reaches the master, but Prometheus does not
    interval: 15s
    input_series:
      - {series: 'up{job="vipward",instance="web-a"}', values: '0x40'}
      - {series: 'up{job="vipward",instance="web-b"}', values: '1x40'}
      - {series: 'vipward_info{job="vipward",instance="web-b",cluster="web-prod",node="lb-b",version="1"}', values: '1x40'}
      - {series: 'vipward_role{job="vipward",instance="web-b",group="web",role="master"}', values: '0x40'}
      - {series: 'vipward_verdict{job="vipward",instance="web-b",group="web",level="ok"}', values: '1x40'}
    alert_rule_test:
      - {eval_time: 5m, alertname: VipwardNoMaster, exp_alerts: []}
      - {eval_time: 5m, alertname: VipwardUnwatched, exp_alerts: []}
      # It never answered, so its cluster is not known.
      - eval_time: 5m
        alertname: VipwardSilent
        exp_alerts:
          - exp_labels: {job: vipward, instance: web-a, severity: ticket}
            exp_annotations:
              summary: "Prometheus cannot scrape web-a; run `systemctl status vipward` there, and `sudo vipward status` on a different node"
              runbook_url: "http://web-b/runbook#prometheus-cannot-scrape-a-node"

  - name: two nodes of one cluster are master
    interval: 15s
    input_series:
      - {series: 'vipward_info{job="vipward",instance="web-a",cluster="web-prod",node="lb-a",version="1"}', values: '1x40'}
      - {series: 'vipward_info{job="vipward",instance="web-b",cluster="web-prod",node="lb-b",version="1"}', values: '1x40'}
      - {series: 'vipward_role{job="vipward",instance="web-a",group="web",role="master"}', values: '1x40'}
      - {series: 'vipward_role{job="vipward",instance="web-b",group="web",role="master"}', values: '0x9 1x30'}
    alert_rule_test:
      - {eval_time: 2m, alertname: VipwardTwoMasters, exp_alerts: []}
      - eval_time: 5m
        alertname: VipwardTwoMasters
        exp_alerts:
          - exp_labels: {job: vipward, cluster: web-prod, group: web, severity: page}
            exp_annotations:
              summary: "web-prod: split brain: 2 nodes are master of group web (lb-a, lb-b); compare [[nodes]] in their configuration files"
              runbook_url: "http://web-a/runbook#two-nodes-are-master-split-brain"

  - name: alarms that no other alert covers, with their names
    interval: 15s
    input_series:
      - {series: 'vipward_info{job="vipward",instance="web-a",cluster="web-prod",node="lb-a",version="1"}', values: '1x80'}
      - {series: 'vipward_info{job="vipward",instance="web-b",cluster="web-prod",node="lb-b",version="1"}', values: '1x80'}
      - {series: 'vipward_alarms{job="vipward",instance="web-a",severity="page"}', values: '1x80'}
      - {series: 'vipward_alarm{job="vipward",instance="web-a",name="claim-failing"}', values: '1x80'}
      - {series: 'vipward_alarm{job="vipward",instance="web-a",name="preflight"}', values: '1x80'}
      - {series: 'vipward_alarms{job="vipward",instance="web-b",severity="ticket"}', values: '1x80'}
      - {series: 'vipward_alarm{job="vipward",instance="web-b",name="preflight"}', values: '1x80'}
    alert_rule_test:
      - {eval_time: 5m, alertname: VipwardTicketAlarm, exp_alerts: []}
      - eval_time: 5m
        alertname: VipwardPageAlarm
        exp_alerts:
          - exp_labels: {job: vipward, instance: web-a, cluster: web-prod, node: lb-a, severity: page}
            exp_annotations:
              summary: "web-prod: lb-a has an urgent alarm (claim-failing); run `sudo vipward status` there"
              runbook_url: "http://web-a/runbook#claim-failing"
      - eval_time: 15m
        alertname: VipwardTicketAlarm
        exp_alerts:
          - exp_labels: {job: vipward, instance: web-b, cluster: web-prod, node: lb-b, severity: ticket}
            exp_annotations:
              summary: "web-prod: lb-b has an alarm (preflight); run `sudo vipward status` there"
              runbook_url: "http://web-a/runbook#alarms"

  - name: all daemons of a cluster go silent after an upgrade, and another cluster answers
    interval: 15s
    input_series:
      - {series: 'up{job="vipward",instance="web-a"}', values: '1x20 0x60'}
      - {series: 'up{job="vipward",instance="mail-a"}', values: '1x80'}
      - {series: 'vipward_info{job="vipward",instance="web-a",cluster="web-prod",node="lb-a",version="1"}', values: '1x10 stale'}
      - {series: 'vipward_info{job="vipward",instance="web-a",cluster="web-prod",node="lb-a",version="2"}', values: '_x11 1x9 stale'}
      - {series: 'vipward_info{job="vipward",instance="mail-a",cluster="mail-prod",node="lb-a",version="1"}', values: '1x80'}
    alert_rule_test:
      - {eval_time: 5m, alertname: VipwardSilent, exp_alerts: []}
      - {eval_time: 5m, alertname: VipwardUnwatched, exp_alerts: []}
      - eval_time: 15m
        alertname: VipwardSilent
        exp_alerts:
          - exp_labels: {job: vipward, instance: web-a, cluster: web-prod, node: lb-a, severity: ticket}
            exp_annotations:
              summary: "web-prod: Prometheus cannot scrape web-a; run `systemctl status vipward` there, and `sudo vipward status` on a different node"
              runbook_url: "http://mail-a/runbook#prometheus-cannot-scrape-a-node"
      - eval_time: 15m
        alertname: VipwardUnwatched
        exp_alerts:
          - exp_labels: {job: vipward, cluster: web-prod, severity: page}
            exp_annotations:
              summary: "web-prod: no daemon can be scraped, so an outage would raise no alert; run `sudo vipward status` on any node"
              runbook_url: "http://mail-a/runbook#prometheus-cannot-scrape-a-node"

  - name: nothing was ever scraped
    interval: 15s
    input_series: []
    alert_rule_test:
      - eval_time: 5m
        alertname: VipwardUnwatched
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations:
              summary: "No vipward daemon can be scraped, so an outage would raise no alert; run `sudo vipward status` on any node"
              runbook_url: "http://localhost:7401/runbook#prometheus-cannot-scrape-a-node"

  - name: a stranger sends messages, and the cloud denies calls
    interval: 15s
    input_series:
      - {series: 'vipward_info{job="vipward",instance="web-a",cluster="web-prod",node="lb-a",version="1"}', values: '1x80'}
      - {series: 'vipward_messages_rejected_total{job="vipward",instance="web-a",reason="stranger"}', values: '0+75x80'}
      - {series: 'vipward_cloud_calls_total{job="vipward",instance="web-a",operation="DescribeAddresses",outcome="denied"}', values: '0+1x80'}
    alert_rule_test:
      - eval_time: 15m
        alertname: VipwardMessagesRefused
        exp_alerts:
          - exp_labels: {job: vipward, instance: web-a, cluster: web-prod, node: lb-a, reason: stranger, severity: ticket}
            exp_annotations:
              summary: "web-prod: lb-a is rejecting messages (stranger); if `sudo vipward status` there names no peer, look for a sender outside the cluster"
              runbook_url: "http://web-a/runbook#refused"
      - eval_time: 15m
        alertname: VipwardCallsFail
        exp_alerts:
          - exp_labels: {job: vipward, instance: web-a, cluster: web-prod, node: lb-a, operation: DescribeAddresses, outcome: denied, severity: ticket}
            exp_annotations:
              summary: "web-prod: cloud API calls are failing on lb-a (DescribeAddresses: denied); run `sudo vipward status` there"
              runbook_url: "http://web-a/runbook#claim-failing"

  - name: planned maintenance does not page, until the master pages
    interval: 15s
    input_series:
      - {series: 'vipward_info{job="vipward",instance="web-a",cluster="web-prod",node="lb-a",version="1"}', values: '1x80'}
      - {series: 'vipward_info{job="vipward",instance="web-b",cluster="web-prod",node="lb-b",version="1"}', values: '1x80'}
      - {series: 'vipward_verdict{job="vipward",instance="web-a",group="web",level="at-risk"}', values: '1x80'}
      - {series: 'vipward_verdict{job="vipward",instance="web-b",group="web",level="at-risk"}', values: '1x80'}
      - {series: 'vipward_role{job="vipward",instance="web-a",group="web",role="master"}', values: '1x80'}
      - {series: 'vipward_standby_able{job="vipward",instance="web-a",group="web"}', values: '0x80'}
      - {series: 'vipward_alarm{job="vipward",instance="web-a",name="no-standby"}', values: '1x80'}
      - {series: 'vipward_alarms{job="vipward",instance="web-a",severity="page"}', values: '0x40 1x40'}
    alert_rule_test:
      - {eval_time: 9m, alertname: VipwardAtRisk, exp_alerts: []}
      - eval_time: 15m
        alertname: VipwardAtRisk
        exp_alerts:
          - exp_labels: {job: vipward, cluster: web-prod, group: web, severity: page}
            exp_annotations:
              summary: "web-prod: the next failure may cause an outage of group web; run `sudo vipward status` on any node"
              runbook_url: "http://web-a/runbook#status-at-risk"

  - name: a probe that has never been answered does not page, but a further risk does
    interval: 15s
    input_series:
      - {series: 'vipward_info{job="vipward",instance="web-a",cluster="web-prod",node="lb-a",version="1"}', values: '1x80'}
      - {series: 'vipward_info{job="vipward",instance="web-b",cluster="web-prod",node="lb-b",version="1"}', values: '1x80'}
      - {series: 'vipward_verdict{job="vipward",instance="web-a",group="web",level="at-risk"}', values: '1x80'}
      - {series: 'vipward_role{job="vipward",instance="web-a",group="web",role="master"}', values: '1x80'}
      - {series: 'vipward_standby_able{job="vipward",instance="web-a",group="web"}', values: '1x80'}
      - {series: 'vipward_alarm{job="vipward",instance="web-b",name="probe-unanswered"}', values: '1x80'}
      - {series: 'vipward_alarm{job="vipward",instance="web-a",name="no-standby"}', values: '0x40 1x40'}
      - {series: 'vipward_alarms{job="vipward",instance="web-a",severity="page"}', values: '0x80'}
    alert_rule_test:
      - {eval_time: 9m, alertname: VipwardAtRisk, exp_alerts: []}
      - eval_time: 15m
        alertname: VipwardAtRisk
        exp_alerts:
          - exp_labels: {job: vipward, cluster: web-prod, group: web, severity: page}
            exp_annotations:
              summary: "web-prod: the next failure may cause an outage of group web; run `sudo vipward status` on any node"
              runbook_url: "http://web-a/runbook#status-at-risk"

  - name: no alert follows after a wrong key has been fixed
    interval: 15s
    input_series:
      - {series: 'vipward_info{job="vipward",instance="web-a",cluster="web-prod",node="lb-a",version="1"}', values: '1x80'}
      - {series: 'vipward_alarm{job="vipward",instance="web-a",name="refused"}', values: '1x20 0x60'}
      - {series: 'vipward_messages_rejected_total{job="vipward",instance="web-a",reason="bad-mac"}', values: '0+75x20 1500x60'}
    alert_rule_test:
      - {eval_time: 7m, alertname: VipwardMessagesRefused, exp_alerts: []}
      - {eval_time: 12m, alertname: VipwardMessagesRefused, exp_alerts: []}

  - name: the first crash is reported, but a switchover and a drill are not
    interval: 15s
    input_series:
      - {series: 'vipward_info{job="vipward",instance="web-a",cluster="web-prod",node="lb-a",version="1"}', values: '1x80'}
      - {series: 'vipward_info{job="vipward",instance="mail-a",cluster="mail-prod",node="lb-a",version="1"}', values: '1x80'}
      - {series: 'vipward_failovers_total{job="vipward",instance="web-a",group="web",cause="master-crashed"}', values: '0x8 1x72'}
      - {series: 'vipward_failovers_total{job="vipward",instance="web-a",group="web",cause="switchover"}', values: '0x8 1x72'}
      - {series: 'vipward_failovers_total{job="vipward",instance="mail-a",group="web",cause="master-crashed"}', values: '0x8 1x72'}
      - {series: 'vipward_drill_running{job="vipward",instance="mail-a"}', values: '0x6 1x4 0x70'}
    alert_rule_test:
      - eval_time: 5m
        alertname: VipwardFailover
        exp_alerts:
          - exp_labels: {job: vipward, cluster: web-prod, group: web, cause: master-crashed, severity: ticket}
            exp_annotations:
              summary: "web-prod: group web failed over (master-crashed); run `sudo vipward explain --last` on any node"
              runbook_url: "http://web-a/runbook#an-unplanned-failover-happened"
      - {eval_time: 15m, alertname: VipwardFailover, exp_alerts: []}

  - name: lasting probe losses are reported, but a short outage is not
    interval: 15s
    input_series:
      - {series: 'vipward_info{job="vipward",instance="web-a",cluster="web-prod",node="lb-a",version="1"}', values: '1x160'}
      - {series: 'vipward_probe_requests_total{job="vipward",instance="web-a",group="web",outcome="passed"}', values: '0+20x160'}
      - {series: 'vipward_probe_requests_total{job="vipward",instance="web-a",group="web",outcome="failed"}', values: '0x3 100x75 100+10x80'}
    alert_rule_test:
      - {eval_time: 12m, alertname: VipwardProbeLosses, exp_alerts: []}
      - eval_time: 38m
        alertname: VipwardProbeLosses
        exp_alerts:
          - exp_labels: {job: vipward, instance: web-a, cluster: web-prod, node: lb-a, group: web, severity: ticket}
            exp_annotations:
              summary: "web-prod: requests from lb-a to the VIP of group web are failing; run `sudo vipward status` there"
              runbook_url: "http://web-a/runbook#vip-unreachable"

  - name: a failed hook is reported, unless a retry soon succeeds
    interval: 15s
    input_series:
      - {series: 'vipward_info{job="vipward",instance="web-a",cluster="web-prod",node="lb-a",version="1"}', values: '1x60'}
      - {series: 'vipward_alarm{job="vipward",instance="web-a",name="hook-failed"}', values: '0x3 1 1 0x9 1x19 0x24'}
    alert_rule_test:
      - {eval_time: 1m15s, alertname: VipwardHookFailed, exp_alerts: []}
      - eval_time: 7m
        alertname: VipwardHookFailed
        exp_alerts:
          - exp_labels: {job: vipward, instance: web-a, cluster: web-prod, node: lb-a, severity: ticket}
            exp_annotations:
              summary: "web-prod: a hook or webhook is failing on lb-a; run `sudo vipward status` there"
              runbook_url: "http://web-a/runbook#hook-failed"
      - {eval_time: 12m, alertname: VipwardHookFailed, exp_alerts: []}

  - name: a lost standby pages once, and a later conflict over the VIP pages again
    interval: 15s
    input_series:
      - {series: 'vipward_info{job="vipward",instance="web-a",cluster="web-prod",node="lb-a",version="1"}', values: '1x60'}
      - {series: 'vipward_verdict{job="vipward",instance="web-a",group="web",level="at-risk"}', values: '0x7 1x52'}
      - {series: 'vipward_alarms{job="vipward",instance="web-a",severity="page"}', values: '0x7 1x31 2x20'}
      - {series: 'vipward_alarm{job="vipward",instance="web-a",name="no-standby"}', values: '0x7 1x52'}
      - {series: 'vipward_alarm{job="vipward",instance="web-a",name="address-fight"}', values: '0x39 1x20'}
    alert_rule_test:
      - {eval_time: 2m45s, alertname: VipwardAtRisk, exp_alerts: []}
      - eval_time: 3m
        alertname: VipwardAtRisk
        exp_alerts:
          - exp_labels: {job: vipward, cluster: web-prod, group: web, severity: page}
            exp_annotations:
              summary: "web-prod: the next failure may cause an outage of group web; run `sudo vipward status` on any node"
              runbook_url: "http://web-a/runbook#status-at-risk"
      - {eval_time: 3m, alertname: VipwardPageAlarm, exp_alerts: []}
      - {eval_time: 9m, alertname: VipwardPageAlarm, exp_alerts: []}
      - eval_time: 11m
        alertname: VipwardPageAlarm
        exp_alerts:
          - exp_labels: {job: vipward, instance: web-a, cluster: web-prod, node: lb-a, severity: page}
            exp_annotations:
              summary: "web-prod: lb-a has an urgent alarm (address-fight, no-standby); run `sudo vipward status` there"
              runbook_url: "http://web-a/runbook#address-fight"

  - name: a new node that is a stranger for eight minutes opens no ticket
    interval: 15s
    input_series:
      - {series: 'vipward_info{job="vipward",instance="web-a",cluster="web-prod",node="lb-a",version="1"}', values: '1x80'}
      - {series: 'vipward_messages_rejected_total{job="vipward",instance="web-a",reason="stranger"}', values: '0+75x32 2400x48'}
    alert_rule_test:
      - {eval_time: 7m, alertname: VipwardMessagesRefused, exp_alerts: []}
      - {eval_time: 12m, alertname: VipwardMessagesRefused, exp_alerts: []}

  - name: probation after a long maintenance does not page
    interval: 15s
    input_series:
      - {series: 'vipward_info{job="vipward",instance="web-a",cluster="web-prod",node="lb-a",version="1"}', values: '1x60'}
      - {series: 'vipward_verdict{job="vipward",instance="web-a",group="web",level="at-risk"}', values: '1x42 0x17'}
      - {series: 'vipward_role{job="vipward",instance="web-a",group="web",role="master"}', values: '1x60'}
      - {series: 'vipward_standby_able{job="vipward",instance="web-a",group="web"}', values: '0x42 1x17'}
      - {series: 'vipward_alarm{job="vipward",instance="web-a",name="no-standby"}', values: '1x42 0x17'}
      - {series: 'vipward_alarms{job="vipward",instance="web-a",severity="page"}', values: '0x39 1x2 0x17'}
    alert_rule_test:
      - {eval_time: 10m30s, alertname: VipwardAtRisk, exp_alerts: []}
      - {eval_time: 11m, alertname: VipwardAtRisk, exp_alerts: []}
