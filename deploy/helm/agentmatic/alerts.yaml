# Prometheus alerting rules, for rule_files. The Helm chart installs them through the Prometheus operator.
# Hand-offs, rejected submissions and runs that end in the queue are reported by coordinators, so scrape servers and applications too.
# Each runbook is a section of the manual.
# Rules are evaluated per namespace, so that a healthy region cannot hide a failing one.
# They work with scrape intervals of up to a minute, because every range then holds at least two samples.
groups:
  - name: agentmatic
    rules:
      - alert: AgentmaticWorkersGone
        # A namespace is known only from past samples, so this also fires for six hours after its workers are removed on purpose.
        expr: >-
          absent(agentmatic_info)
          or count by (namespace) (last_over_time(agentmatic_info[6h])) unless count by (namespace) (agentmatic_info)
        for: 2m
        labels: { severity: critical }
        annotations:
          runbook: docs/operations/monitoring.md#agentmaticworkersgone
          summary: No workers are running
          description: Accepted runs are safe and wait in the store. Check why the worker pods do not start.

      - alert: AgentmaticRunsWait
        expr: max by (namespace) (agentmatic_queue_depth) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          runbook: docs/operations/monitoring.md#agentmaticrunswait
          summary: "{{ $value }} runs are queued"
          description: >-
            The queue has not been empty for ten minutes. If slots are free, use `agentmatic runs list --status queued` and `runs show`
            to see why a run waits, such as its graph version or region. Otherwise the autoscaler is at its maximum or lacks the metric.

      - alert: AgentmaticSlotsFull
        expr: sum by (namespace) (agentmatic_active_runs) / sum by (namespace) (agentmatic_slots) > 0.9
        for: 15m
        labels: { severity: warning }
        annotations:
          runbook: docs/operations/monitoring.md#agentmaticslotsfull
          summary: "{{ $value | humanizePercentage }} of all slots are in use"
          description: Runs will queue at the next peak. Add workers. If there is spare CPU, add memory or remove --slots.

      - alert: AgentmaticRunsFail
        # The second condition is for a job that runs rarely: most of its runs in the last hour have failed. A series that is new
        # counts in full, because `increase` misses its first value. Cancelled runs are left out, because the runs that a debounce
        # has replaced would hide the failures.
        expr: >-
          (sum by (namespace, graph) (rate(agentmatic_runs_total{status="failed"}[10m]))
          / sum by (namespace, graph) (rate(agentmatic_runs_total{status!="cancelled"}[10m])) > 0.05
          and sum by (namespace, graph) (increase(agentmatic_runs_total{status!="cancelled"}[10m])) > 20)
          or sum by (namespace, graph) (increase(agentmatic_runs_total{status="failed"}[1h]))
          / sum by (namespace, graph) (increase(agentmatic_runs_total{status!="cancelled"}[1h])) > 0.5
          or sum by (namespace, graph) (agentmatic_runs_total{status="failed"} unless agentmatic_runs_total{status="failed"} offset 10m)
          / sum by (namespace, graph) (agentmatic_runs_total{status!="cancelled"}) > 0.5
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook: docs/operations/monitoring.md#agentmaticrunsfail
          summary: "{{ $value | humanizePercentage }} of the runs of {{ or $labels.graph \"graphs that no worker serves\" }} are failing"
          description: "Group them by error with `agentmatic runs stats --graph NAME`, and repair a group with `agentmatic runs retry --graph NAME --error GROUP`."

      - alert: AgentmaticBacklogOld
        expr: max by (namespace, graph) (agentmatic_backlog_age_seconds) > 3600
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook: docs/operations/monitoring.md#agentmaticbacklogold
          summary: "A run of {{ $labels.graph }} has been queued for {{ $value | humanizeDuration }}"
          description: "`agentmatic runs stats --graph NAME` shows the oldest run, and the runs that hold the workflow's keys and limits."

      - alert: AgentmaticRunsDead
        # The first dead-lettered run may create the series, which `increase` does not count.
        expr: >-
          sum by (namespace, graph) ((agentmatic_runs_total{status="dead"} unless agentmatic_runs_total{status="dead"} offset 15m)
          or increase(agentmatic_runs_total{status="dead"}[15m])) > 0
        labels: { severity: critical }
        annotations:
          runbook: docs/operations/monitoring.md#agentmaticrunsdead
          summary: "Runs of {{ or $labels.graph \"a graph\" }} were dead-lettered after repeated attempts"
          description: They may be crashing their workers. List them with `agentmatic runs list --status dead`, and read their history with `runs show`.

      - alert: AgentmaticWorkersLost
        expr: sum by (namespace) (increase(agentmatic_handoffs_total{reason=~"lost|silent"}[10m])) > 10
        labels: { severity: warning }
        annotations:
          runbook: docs/operations/monitoring.md#agentmaticworkerslost
          summary: "{{ $value | humanize }} runs lost their worker within ten minutes"
          description: The runs continued elsewhere. Workers are crashing or hanging; check the pods' last state, often an out-of-memory kill.

      - alert: AgentmaticStoreFails
        expr: sum by (namespace) (increase(agentmatic_store_failures_total[2m30s])) > 0
        for: 3m
        labels: { severity: critical }
        annotations:
          runbook: docs/operations/monitoring.md#agentmaticstorefails
          summary: The store is unreachable, read-only or full
          description: Accepted runs wait for it. `agentmatic doctor --setup` and the log line "A store call failed" name the cause.

      - alert: AgentmaticSubmissionsRejected
        expr: >-
          sum by (namespace, code) (increase(agentmatic_rejected_submissions_total{code=~"Unavailable|DeadlineExceeded|Internal|ResourceExhausted|FailedPrecondition|Unauthenticated|PermissionDenied"}[2m30s])) > 0
        for: 3m
        labels: { severity: critical }
        annotations:
          runbook: docs/operations/monitoring.md#agentmaticsubmissionsrejected
          summary: "New runs are rejected with {{ $labels.code }}"
          description: Callers get an error, and these runs do not exist. Check the store, the queue's limits and the workers' graphs.

      - alert: AgentmaticResidencyRefusals
        expr: >-
          sum by (namespace) (increase(agentmatic_residency_refusals_total[10m])) > 0
          or sum by (namespace) (increase(agentmatic_rejected_submissions_total{code="ResidencyViolation"}[10m])) > 0
        labels: { severity: warning }
        annotations:
          runbook: docs/operations/monitoring.md#agentmaticresidencyrefusals
          summary: A residency rule has refused a run or a call
          description: The refusal kept the data in its regions. A worker, store, model or tool is outside the rule, or has no region.

      - alert: AgentmaticStoreSlow
        expr: histogram_quantile(0.99, sum by (le, store, namespace) (rate(agentmatic_checkpoint_write_seconds_bucket[5m]))) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          runbook: docs/operations/monitoring.md#agentmaticstoreslow
          summary: "Checkpoints in {{ $labels.store }} take {{ $value | humanizeDuration }}"
          description: Each step waits for its checkpoint. Look at the store's disk, connections and locks.

      - alert: AgentmaticEventLoopHeld
        expr: agentmatic_event_loop_delay_seconds > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          runbook: docs/operations/monitoring.md#agentmaticeventloopheld
          summary: "Graph nodes block the event loop of {{ $labels.instance }} for {{ $value | humanizeDuration }}"
          description: This delays the worker's other runs. Move CPU-heavy work to a worker thread or another process.

      - alert: AgentmaticBreakerOpen
        expr: sum by (namespace) (agentmatic_breakers{state="open"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook: docs/operations/monitoring.md#agentmaticbreakeropen
          summary: A service that graphs call is failing
          description: Its circuit breaker is open, so calls are rejected until the service recovers.

      - alert: AgentmaticPeersWithoutLeader
        expr: sum by (namespace) (agentmatic_raft_role{role="leader"}) < 1
        for: 30s
        labels: { severity: critical }
        annotations:
          runbook: docs/operations/monitoring.md#agentmaticpeerswithoutleader
          summary: The peers have no leader
          description: Running runs continue, but new ones are rejected. Restore connectivity between a majority of the peers.

      - alert: AgentmaticInsecure
        expr: sum by (namespace) (agentmatic_insecure) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook: docs/operations/monitoring.md#agentmaticinsecure
          summary: "{{ $value }} workers accept unauthenticated requests"
          description: Remove --allow-unauthenticated, unless a proxy authenticates every request.
