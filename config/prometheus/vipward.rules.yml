# vipward: alert rules for Prometheus. docs/monitoring.md tells how to scrape, and what to do for each alert.
#
# Every alert has the cluster's name, joined on from `vipward_info`. One job scrapes all nodes of a cluster, and may
# scrape several clusters. Its name contains "vipward".
#
# Every node judges every group, witnesses too, and tells it in `vipward_verdict`. A node that is cut off or refused
# knows nothing of the others, so these two levels are about the node. They make a ticket: if the group suffers, another
# node says so, or VipwardNoMaster fires.
groups:
  - name: vipward
    rules:
      - alert: VipwardDown
        expr: |
          max by (job, cluster, group) (
            (vipward_verdict{level="down"} == 1) * on (job, instance) group_left (cluster) vipward_info
          )
        for: 30s
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.cluster }}: clients of the group {{ $labels.group }} are not served; run `sudo vipward status` on any node, and do what it says"

      - alert: VipwardAtRisk
        expr: |
          max by (job, cluster, group) (
            (vipward_verdict{level="at-risk"} == 1) * on (job, instance) group_left (cluster) vipward_info
          )
        # A standby may restart in that time.
        for: 2m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.cluster }}: the next failure may cause an outage of the group {{ $labels.group }}; run `sudo vipward status` on any node, and do what it says"

      - alert: VipwardCutOff
        expr: |
          max by (job, instance, cluster, node) (
            (vipward_verdict{level="cut-off"} == 1) * on (job, instance) group_left (cluster, node) vipward_info
          )
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.cluster }}: {{ $labels.node }} hears no majority of the nodes; run `sudo vipward status` there for the links that are down"

      - alert: VipwardRefused
        expr: |
          max by (job, instance, cluster, node) (
            (vipward_verdict{level="refused"} == 1) * on (job, instance) group_left (cluster, node) vipward_info
          )
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.cluster }}: the other nodes refuse {{ $labels.node }}; run `sudo vipward status` there for what differs"

      # Nobody says that it leads, and nobody hears a master either: one that only Prometheus does not reach is there.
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
          summary: "{{ $labels.cluster }}: the group {{ $labels.group }} has no master, and nobody can move its addresses; run `sudo vipward status` on any node, and do what it says"

      # During a handover there may be two for a moment.
      - alert: VipwardTwoMasters
        expr: |
          sum by (job, cluster, group) (
            vipward_role{role="master"} * on (job, instance) group_left (cluster) vipward_info
          ) > 1
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.cluster }}: {{ $value }} nodes say that they lead the group {{ $labels.group }}; run `sudo vipward status` on each of them, and compare their lists of nodes"

      # Of a node that is cut off or refused VipwardCutOff and VipwardRefused tell.
      - alert: VipwardPageAlarm
        expr: |
          vipward_alarms{severity="page"} * on (job, instance) group_left (cluster, node) vipward_info > 0
          unless on (job, instance) vipward_verdict{level=~"cut-off|refused"} == 1
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.cluster }}: {{ $labels.node }} raises an alarm that cannot wait ({{ range $i, $alarm := query (printf `vipward_alarm{job=%q,instance=%q} == 1` $labels.job $labels.instance) }}{{ if $i }}, {{ end }}{{ $alarm.Labels.name }}{{ end }}); run `sudo vipward status` there, and do what it says"

      # A roll-out of a new configuration raises some of them, until it is over.
      - alert: VipwardTicketAlarm
        expr: |
          vipward_alarms{severity="ticket"} * on (job, instance) group_left (cluster, node) vipward_info > 0
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.cluster }}: {{ $labels.node }} raises an alarm ({{ range $i, $alarm := query (printf `vipward_alarm{job=%q,instance=%q} == 1` $labels.job $labels.instance) }}{{ if $i }}, {{ end }}{{ $alarm.Labels.name }}{{ end }}); run `sudo vipward status` there, and do what it says"

      # A daemon that is silent does not tell its cluster's name: it is the one of its last day. One that never answered
      # has none.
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
          summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}the daemon at {{ $labels.instance }} does not answer Prometheus; run `systemctl status vipward` there, and `sudo vipward status` on another node"

      # Without an answer no other rule can fire. The second half: Prometheus never had one, or for a day.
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
          summary: "{{ with $labels.cluster }}{{ . }}: no daemon{{ else }}No vipward daemon at all{{ end }} answers Prometheus, so nothing would tell of an outage; run `sudo vipward status` on any node"

      # Reasons that a person ends. If a node of the cluster is the other side, the alarm `refused` tells of it.
      - alert: VipwardMessagesRefused
        expr: |
          sum by (job, instance, reason) (
            increase(vipward_messages_rejected_total{reason=~"bad-mac|stranger|tls|version|wrong-cluster"}[5m])
          ) * on (job, instance) group_left (cluster, node) vipward_info > 10
          unless on (job, instance) vipward_alarm{name="refused"} == 1
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.cluster }}: {{ $labels.node }} refuses messages ({{ $labels.reason }}); run `sudo vipward status` there, and if it names no node, look for a machine that does not belong to the cluster"

      # Not the outcome "refused": it is also what the slower of two writers is told.
      - alert: VipwardCallsFail
        expr: |
          sum by (job, instance, operation, outcome) (
            increase(vipward_cloud_calls_total{outcome=~"denied|throttled|timeout|error"}[10m])
          ) * on (job, instance) group_left (cluster, node) vipward_info > 3
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.cluster }}: calls of {{ $labels.node }} to the cloud fail ({{ $labels.operation }}: {{ $labels.outcome }}); run `sudo vipward status` there, and do what it says"
