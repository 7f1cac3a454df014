# Prometheus alert rules for vipward. See docs/monitoring.md.
#
# Each alert gets its `cluster` label from `vipward_info`. One job, whose name contains "vipward", must scrape all nodes
# of a cluster. Each `runbook_url` points to the runbook on a running daemon of the alert's cluster, or on any other
# daemon if that cluster has none.
#
# Every node reports every group's health in `vipward_verdict`. The levels cut-off and refused describe the reporting
# node, so they are tickets: if the group is affected, a different node reports it, or VipwardNoMaster fires.
groups:
  - name: vipward
    rules:
      # What is wrong on each node. The pages list these causes in their summaries.
      - record: vipward:cause
        expr: |
          max by (job, cluster, node, cause) (
            (
              label_replace(vipward_check_state == 0, "cause", "check $1 fails", "check", "(.*)")
              or
              label_replace(vipward_certificate_worse == 1, "cause", "a certificate is wrong or expired", "", "")
              or
              label_replace(vipward_standing{standing!="ready"} == 1, "cause", "$1", "standing", "(.*)")
              or
              label_replace(
                vipward_alarm{name=~"check-blind|claim-failing|kernel-address|link-down|lvs-too-few|moves-exhausted|no-majority|not-serving|preflight|redundancy-lost"} == 1,
                "cause", "alarm $1", "name", "(.*)"
              )
            ) * on (job, instance) group_left (cluster, node) vipward_info
            or
            label_replace(
              (vipward_role{role="master"} == 1) * on (job, instance) group_left (cluster, node) vipward_info
              and on (job, cluster, group)
              (vipward_probe_state == 0) * on (job, instance) group_left (cluster) vipward_info,
              "cause", "the probe of its VIP fails", "", ""
            )
            or
            label_replace(
              max by (job, instance, cluster, node) (last_over_time(vipward_info[1d]))
                * on (job, instance) group_left () up == 0,
              "cause", "not responding", "", ""
            )
          )

      - alert: VipwardDown
        expr: |
          max by (job, cluster, group) (
            (vipward_verdict{level="down"} == 1) * on (job, instance) group_left (cluster) vipward_info
          )
        for: 30s
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.cluster }}: clients of group {{ $labels.group }} are not served{{ with query (printf `vipward:cause{job=%q,cluster=%q}` $labels.job $labels.cluster) }} ({{ range $i, $found := . | sortByLabel `cause` | sortByLabel `node` }}{{ if $i }}, {{ end }}{{ $found.Labels.node }}: {{ $found.Labels.cause }}{{ end }}){{ end }}; run `sudo vipward status` on any node"
          runbook_url: 'http://{{ with query (printf `vipward_info{cluster=%q} or on () vipward_info` $labels.cluster) }}{{ . | sortByLabel "instance" | first | label "instance" }}{{ else }}localhost:7401{{ end }}/runbook#status-down'

      # Fires after one minute if an alarm pages, and otherwise after two, which allows a standby to restart.
      # Suppressed during planned maintenance, when the master's no-standby alarm does not page, and if the only risk
      # is a probe that has never been answered, as behind a firewall that admits only clients.
      - alert: VipwardAtRisk
        expr: |
          max by (job, cluster, group) (
            (
              vipward_verdict{level="at-risk"} == 1 and vipward_verdict{level="at-risk"} offset 1m == 1
              or
              vipward_verdict{level="at-risk"} == 1 and on (job, instance) vipward_alarms{severity="page"} > 0
            ) * on (job, instance) group_left (cluster) vipward_info
          )
          unless on (job, cluster, group) (
            (
              vipward_role{role="master"} == 1
              and on (job, instance, group) vipward_standby_able == 0
              and on (job, instance) vipward_alarm{name="no-standby"} == 1
              and on (job, instance) vipward_alarms{severity="page"} == 0
            ) * on (job, instance) group_left (cluster) vipward_info
          )
          unless on (job, cluster, group) (
            (
              vipward_role{role="master"} == 1
              and on (job, instance, group) vipward_standby_able > 0
              and on (job, instance) vipward_alarms{severity="page"} == 0
              unless on (job, instance) vipward_alarm{name=~"no-standby|preflight|lvs-too-few"} == 1
            ) * on (job, instance) group_left (cluster) vipward_info
            and on (job, cluster) (
              (vipward_alarm{name="probe-unanswered"} == 1) * on (job, instance) group_left (cluster) vipward_info
            )
          )
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.cluster }}: the next failure may cause an outage of group {{ $labels.group }}{{ with query (printf `vipward:cause{job=%q,cluster=%q}` $labels.job $labels.cluster) }} ({{ range $i, $found := . | sortByLabel `cause` | sortByLabel `node` }}{{ if $i }}, {{ end }}{{ $found.Labels.node }}: {{ $found.Labels.cause }}{{ end }}){{ end }}; run `sudo vipward status` on any node"
          runbook_url: 'http://{{ with query (printf `vipward_info{cluster=%q} or on () vipward_info` $labels.cluster) }}{{ . | sortByLabel "instance" | first | label "instance" }}{{ else }}localhost:7401{{ end }}/runbook#status-at-risk'

      - alert: VipwardCutOff
        expr: |
          max by (job, instance, cluster, node) (
            (vipward_verdict{level="cut-off"} == 1) * on (job, instance) group_left (cluster, node) vipward_info
          )
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.cluster }}: {{ $labels.node }} has no quorum; run `sudo vipward status` there to see which links are down"
          runbook_url: 'http://{{ with query (printf `vipward_info{cluster=%q} or on () vipward_info` $labels.cluster) }}{{ . | sortByLabel "instance" | first | label "instance" }}{{ else }}localhost:7401{{ end }}/runbook#status-cut-off'

      - alert: VipwardRefused
        expr: |
          max by (job, instance, cluster, node) (
            (vipward_verdict{level="refused"} == 1) * on (job, instance) group_left (cluster, node) vipward_info
          )
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.cluster }}: {{ $labels.node }} is rejected by its peers; run `sudo vipward status` there to see the mismatch"
          runbook_url: 'http://{{ with query (printf `vipward_info{cluster=%q} or on () vipward_info` $labels.cluster) }}{{ . | sortByLabel "instance" | first | label "instance" }}{{ else }}localhost:7401{{ end }}/runbook#status-refused'

      # Does not fire if only Prometheus cannot reach the master.
      - alert: VipwardNoMaster
        expr: |
          sum by (job, cluster, group) (
            vipward_role{role="master"} * on (job, instance) group_left (cluster) vipward_info
          ) == 0
          unless
          max by (job, cluster, group) (
            (vipward_verdict{level="ok"} == 1) * on (job, instance) group_left (cluster) vipward_info
          )
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.cluster }}: group {{ $labels.group }} has no master, so its VIPs cannot move{{ with query (printf `vipward:cause{job=%q,cluster=%q}` $labels.job $labels.cluster) }} ({{ range $i, $found := . | sortByLabel `cause` | sortByLabel `node` }}{{ if $i }}, {{ end }}{{ $found.Labels.node }}: {{ $found.Labels.cause }}{{ end }}){{ end }}; run `sudo vipward status` on any node"
          runbook_url: 'http://{{ with query (printf `vipward_info{cluster=%q} or on () vipward_info` $labels.cluster) }}{{ . | sortByLabel "instance" | first | label "instance" }}{{ else }}localhost:7401{{ end }}/runbook#the-group-has-no-master'

      # Scrapes during a switchover can briefly show two masters.
      - alert: VipwardTwoMasters
        expr: |
          sum by (job, cluster, group) (
            vipward_role{role="master"} * on (job, instance) group_left (cluster) vipward_info
          ) > 1
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.cluster }}: split brain: {{ $value }} nodes are master of group {{ $labels.group }} ({{ range $i, $found := query (printf `vipward_info{job=%q,cluster=%q} and on (job, instance) vipward_role{group=%q,role=%q} == 1` $labels.job $labels.cluster $labels.group `master`) | sortByLabel `node` }}{{ if $i }}, {{ end }}{{ $found.Labels.node }}{{ end }}); compare [[nodes]] in their configuration files"
          runbook_url: 'http://{{ with query (printf `vipward_info{cluster=%q} or on () vipward_info` $labels.cluster) }}{{ . | sortByLabel "instance" | first | label "instance" }}{{ else }}localhost:7401{{ end }}/runbook#two-nodes-are-master-split-brain'

      # A group's status does not show the four named alarms. The others page only if the rules above have not done so
      # within two minutes. VipwardCutOff and VipwardRefused cover nodes without quorum.
      - alert: VipwardPageAlarm
        expr: |
          (
            vipward_alarms{severity="page"} * on (job, instance) group_left (cluster, node) vipward_info > 0
            and on (job, instance) vipward_alarm{name=~"address-conflict|address-fight|declining|instance-event"} == 1
            or
            vipward_alarms{severity="page"} * on (job, instance) group_left (cluster, node) vipward_info > 0
            and on (job, instance) vipward_alarms{severity="page"} offset 1m > 0
            unless on (job, cluster) ALERTS{alertname=~"VipwardDown|VipwardAtRisk|VipwardNoMaster", alertstate="firing"}
          )
          unless on (job, instance) vipward_verdict{level=~"cut-off|refused"} == 1
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.cluster }}: {{ $labels.node }} has an urgent alarm ({{ range $i, $alarm := query (printf `vipward_alarm{job=%q,instance=%q,name=~%q} == 1` $labels.job $labels.instance `address-(conflict|fight)|claim-failing|declining|instance-event|lvs-too-few|no-(candidate|majority|standby)|not-serving|vip-unreachable`) | sortByLabel `name` }}{{ if $i }}, {{ end }}{{ $alarm.Labels.name }}{{ end }}); run `sudo vipward status` there"
          runbook_url: 'http://{{ with query (printf `vipward_info{cluster=%q} or on () vipward_info` $labels.cluster) }}{{ . | sortByLabel "instance" | first | label "instance" }}{{ else }}localhost:7401{{ end }}/runbook{{ with query (printf `vipward_alarm{job=%q,instance=%q,name=~%q} == 1` $labels.job $labels.instance `address-(conflict|fight)|claim-failing|declining|instance-event|lvs-too-few|no-(candidate|majority|standby)|not-serving|vip-unreachable`) | sortByLabel `name` }}#{{ . | first | label `name` }}{{ else }}#alarms{{ end }}'

      # Earlier than VipwardTicketAlarm, because the node's other notifications may be lost.
      - alert: VipwardHookFailed
        expr: |
          max by (job, instance, cluster, node) (
            (vipward_alarm{name="hook-failed"} == 1) * on (job, instance) group_left (cluster, node) vipward_info
          )
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.cluster }}: a hook or webhook is failing on {{ $labels.node }}; run `sudo vipward status` there"
          runbook_url: 'http://{{ with query (printf `vipward_info{cluster=%q} or on () vipward_info` $labels.cluster) }}{{ . | sortByLabel "instance" | first | label "instance" }}{{ else }}localhost:7401{{ end }}/runbook#hook-failed'

      # The delay allows a configuration rollout to finish.
      - alert: VipwardTicketAlarm
        expr: |
          vipward_alarms{severity="ticket"} * on (job, instance) group_left (cluster, node) vipward_info > 0
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.cluster }}: {{ $labels.node }} has an alarm ({{ range $i, $alarm := query (printf `vipward_alarm{job=%q,instance=%q} == 1` $labels.job $labels.instance) }}{{ if $i }}, {{ end }}{{ $alarm.Labels.name }}{{ end }}); run `sudo vipward status` there"
          runbook_url: 'http://{{ with query (printf `vipward_info{cluster=%q} or on () vipward_info` $labels.cluster) }}{{ . | sortByLabel "instance" | first | label "instance" }}{{ else }}localhost:7401{{ end }}/runbook#alarms'

      # The cluster name comes from the last successful scrape within a day, if there was one.
      - alert: VipwardSilent
        expr: |
          max by (job, instance, cluster, node) (last_over_time(vipward_info[1d]))
            * on (job, instance) group_left () up == 0
          or on (job, instance)
          up{job=~".*vipward.*"} == 0
        for: 2m
        labels:
          severity: ticket
        annotations:
          summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}Prometheus cannot scrape {{ $labels.instance }}; run `systemctl status vipward` there, and `sudo vipward status` on a different node"
          runbook_url: 'http://{{ with query (printf `vipward_info{cluster=%q} or on () vipward_info` $labels.cluster) }}{{ . | sortByLabel "instance" | first | label "instance" }}{{ else }}localhost:7401{{ end }}/runbook#prometheus-cannot-scrape-a-node'

      # The second condition covers a day without any successful scrape.
      - alert: VipwardUnwatched
        expr: |
          max by (job, cluster) (
            max by (job, instance, cluster) (last_over_time(vipward_info[1d])) * on (job, instance) group_left () up
          ) == 0
          or
          absent(last_over_time(vipward_info[1d]))
        for: 2m
        labels:
          severity: page
        annotations:
          summary: "{{ with $labels.cluster }}{{ . }}: no daemon{{ else }}No vipward daemon{{ end }} can be scraped, so an outage would raise no alert; run `sudo vipward status` on any node"
          runbook_url: 'http://{{ with query (printf `vipward_info{cluster=%q} or on () vipward_info` $labels.cluster) }}{{ . | sortByLabel "instance" | first | label "instance" }}{{ else }}localhost:7401{{ end }}/runbook#prometheus-cannot-scrape-a-node'

      # The alarm `refused` covers known peers. It suppresses this alert until its rejections have left the window.
      # A new node is a stranger until its peers have reloaded, so strangers are reported only after ten minutes.
      - alert: VipwardMessagesRefused
        expr: |
          sum by (job, instance, reason) (
            increase(vipward_messages_rejected_total{reason=~"bad-mac|tls|version|wrong-cluster"}[5m])
            or
            increase(vipward_messages_rejected_total{reason="stranger"}[5m])
            and increase(vipward_messages_rejected_total{reason="stranger"}[1m]) > 0
            and increase(vipward_messages_rejected_total{reason="stranger"}[5m] offset 10m) > 0
          ) * on (job, instance) group_left (cluster, node) vipward_info > 10
          unless on (job, instance) max_over_time(vipward_alarm{name="refused"}[6m]) == 1
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.cluster }}: {{ $labels.node }} is rejecting messages ({{ $labels.reason }}); if `sudo vipward status` there names no peer, look for a sender outside the cluster"
          runbook_url: 'http://{{ with query (printf `vipward_info{cluster=%q} or on () vipward_info` $labels.cluster) }}{{ . | sortByLabel "instance" | first | label "instance" }}{{ else }}localhost:7401{{ end }}/runbook#refused'

      # The outcome "refused" is excluded, because a conditional write that loses a race has it too.
      - alert: VipwardCallsFail
        expr: |
          sum by (job, instance, operation, outcome) (
            increase(vipward_cloud_calls_total{outcome=~"denied|throttled|timeout|error"}[10m])
          ) * on (job, instance) group_left (cluster, node) vipward_info > 3
          unless on (job, cluster) (
            (max_over_time(vipward_drill_running[11m]) == 1) * on (job, instance) group_left (cluster) vipward_info
          )
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.cluster }}: cloud API calls are failing on {{ $labels.node }} ({{ $labels.operation }}: {{ $labels.outcome }}); run `sudo vipward status` there"
          runbook_url: 'http://{{ with query (printf `vipward_info{cluster=%q} or on () vipward_info` $labels.cluster) }}{{ . | sortByLabel "instance" | first | label "instance" }}{{ else }}localhost:7401{{ end }}/runbook#claim-failing'

      - alert: VipwardFailover
        expr: |
          sum by (job, cluster, group, cause) (
            increase(vipward_failovers_total{cause=~"master-silent|master-crashed|check-failed|preventive"}[10m])
              * on (job, instance) group_left (cluster) vipward_info
          ) > 0
          unless on (job, cluster) (
            (max_over_time(vipward_drill_running[11m]) == 1) * on (job, instance) group_left (cluster) vipward_info
          )
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.cluster }}: group {{ $labels.group }} failed over ({{ $labels.cause }}); run `sudo vipward explain --last` on any node"
          runbook_url: 'http://{{ with query (printf `vipward_info{cluster=%q} or on () vipward_info` $labels.cluster) }}{{ . | sortByLabel "instance" | first | label "instance" }}{{ else }}localhost:7401{{ end }}/runbook#an-unplanned-failover-happened'

      # A probe that fails continuously pages through VipwardDown. This alert covers intermittent failures.
      - alert: VipwardProbeLosses
        expr: |
          sum by (job, instance, group) (rate(vipward_probe_requests_total{outcome="failed"}[5m]))
            / sum by (job, instance, group) (rate(vipward_probe_requests_total[5m]))
            * on (job, instance) group_left (cluster, node) vipward_info > 0.1
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.cluster }}: requests from {{ $labels.node }} to the VIP of group {{ $labels.group }} are failing; run `sudo vipward status` there"
          runbook_url: 'http://{{ with query (printf `vipward_info{cluster=%q} or on () vipward_info` $labels.cluster) }}{{ . | sortByLabel "instance" | first | label "instance" }}{{ else }}localhost:7401{{ end }}/runbook#vip-unreachable'
