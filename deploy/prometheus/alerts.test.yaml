# promtool test rules deploy/prometheus/alerts.test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  # A healthy fleet in which one worker was restarted: no alert fires.
  - interval: 1m
    input_series:
      - { series: 'agentmatic_info{instance="a"}', values: "1x60" }
      - { series: 'agentmatic_queue_depth{instance="a"}', values: "0 3 0 0 5 2 0x50" }
      - { series: 'agentmatic_active_runs{instance="a"}', values: "9x60" }
      - { series: 'agentmatic_slots{instance="a"}', values: "16x60" }
      - { series: 'agentmatic_runs_total{status="succeeded"}', values: "0+60x60" }
      - { series: 'agentmatic_runs_total{status="failed"}', values: "0+1x60" }
      - { series: 'agentmatic_handoffs_total{reason="drained"}', values: "0x20 16x40" }
      - { series: 'agentmatic_checkpoint_write_seconds_bucket{store="postgres",le="0.01"}', values: "0+99x60" }
      - { series: 'agentmatic_checkpoint_write_seconds_bucket{store="postgres",le="+Inf"}', values: "0+100x60" }
      - { series: 'agentmatic_event_loop_delay_seconds{instance="a"}', values: "0.01x60" }
      - { series: 'agentmatic_breakers{state="open"}', values: "0x60" }
      - { series: 'agentmatic_raft_role{instance="a",role="leader"}', values: "1x60" }
      - { series: 'agentmatic_raft_role{instance="b",role="leader"}', values: "0x60" }
      - { series: 'agentmatic_insecure{instance="a"}', values: "0x60" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples: []

  - interval: 1m
    input_series:
      - { series: 'agentmatic_info{instance="a"}', values: "1x30" }
      - { series: 'agentmatic_insecure{instance="a"}', values: "0x30" }
      - { series: 'agentmatic_insecure{instance="b"}', values: "1x30" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 7m
        exp_samples: [{ labels: '{alertname="AgentmaticInsecure"}', value: 1 }]

  # One failed call and a caller's own mistakes raise nothing. A lasting outage and one residency refusal do.
  - interval: 15s
    input_series:
      - { series: 'agentmatic_info', values: "1x120" }
      - { series: 'agentmatic_store_failures_total{namespace="blip",operation="write"}', values: "0x10 1x110" }
      - { series: 'agentmatic_rejected_submissions_total{namespace="blip",code="Unavailable"}', values: "0x10 1x110" }
      - { series: 'agentmatic_rejected_submissions_total{namespace="blip",code="InvalidArgument"}', values: "0+5x120" }
      - { series: 'agentmatic_store_failures_total{namespace="down",operation="read"}', values: "0+1x120" }
      - { series: 'agentmatic_rejected_submissions_total{namespace="down",code="Unavailable"}', values: "0+1x120" }
      - { series: 'agentmatic_residency_refusals_total{namespace="eu",gate="call"}', values: "0x10 1x110" }
      - { series: 'agentmatic_rejected_submissions_total{namespace="us",code="ResidencyViolation"}', values: "0x10 1x110" }
    promql_expr_test:
      - expr: count by (alertname, namespace) (max_over_time(ALERTS{alertstate="firing"}[20m]))
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="AgentmaticStoreFails",namespace="down"}', value: 1 }
          - { labels: '{alertname="AgentmaticSubmissionsRejected",namespace="down"}', value: 1 }
          - { labels: '{alertname="AgentmaticResidencyRefusals",namespace="eu"}', value: 1 }
          - { labels: '{alertname="AgentmaticResidencyRefusals",namespace="us"}', value: 1 }

  - interval: 1m
    input_series:
      - { series: 'up', values: "0x5" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: [{ labels: '{alertname="AgentmaticWorkersGone"}', value: 1 }]

  - interval: 1m
    input_series:
      - { series: 'agentmatic_info{instance="a"}', values: "1x30" }
      - { series: 'agentmatic_queue_depth{instance="a"}', values: "4x20" }
      - { series: 'agentmatic_queue_depth{instance="b"}', values: "4x20" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples: [{ labels: '{alertname="AgentmaticRunsWait"}', value: 1 }]

  - interval: 1m
    input_series:
      - { series: 'agentmatic_info{instance="a"}', values: "1x30" }
      - { series: 'agentmatic_active_runs{instance="a"}', values: "16x20" }
      - { series: 'agentmatic_active_runs{instance="b"}', values: "15x20" }
      - { series: 'agentmatic_slots{instance="a"}', values: "16x20" }
      - { series: 'agentmatic_slots{instance="b"}', values: "16x20" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 17m
        exp_samples: [{ labels: '{alertname="AgentmaticSlotsFull"}', value: 1 }]

  - interval: 1m
    input_series:
      - { series: 'agentmatic_info{instance="a"}', values: "1x30" }
      - { series: 'agentmatic_runs_total{status="succeeded"}', values: "0+9x30" }
      - { series: 'agentmatic_runs_total{status="failed"}', values: "0+1x30" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: [{ labels: '{alertname="AgentmaticRunsFail"}', value: 1 }]

  # Neither a busy job nor debounced runs hide a job that always fails, or one whose backlog is old.
  - interval: 1m
    input_series:
      - { series: 'agentmatic_info{instance="a"}', values: "1x30" }
      - { series: 'agentmatic_runs_total{graph="mail",status="succeeded"}', values: "0+999x30" }
      - { series: 'agentmatic_runs_total{graph="mail",status="failed"}', values: "0+1x30" }
      - { series: 'agentmatic_runs_total{graph="billing",status="succeeded"}', values: "0x30" }
      - { series: 'agentmatic_runs_total{graph="billing",status="failed"}', values: "0x11 1x19" }
      - { series: 'agentmatic_runs_total{graph="billing",status="cancelled"}', values: "0+9x30" }
      - { series: 'agentmatic_runs_total{graph="report",status="failed"}', values: "_x11 1x19" }
      - { series: 'agentmatic_backlog_age_seconds{graph="mail"}', values: "20x30" }
      - { series: 'agentmatic_backlog_age_seconds{graph="export"}', values: "3000+60x30" }
    promql_expr_test:
      - expr: count by (alertname, graph) (ALERTS{alertstate="firing"})
        eval_time: 19m
        exp_samples:
          - { labels: '{alertname="AgentmaticRunsFail",graph="billing"}', value: 1 }
          - { labels: '{alertname="AgentmaticRunsFail",graph="report"}', value: 1 }
          - { labels: '{alertname="AgentmaticBacklogOld",graph="export"}', value: 1 }

  - interval: 1m
    input_series:
      - { series: 'agentmatic_info{instance="a"}', values: "1x30" }
      - { series: 'agentmatic_runs_total{status="dead"}', values: "_x3 1x10" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: [{ labels: '{alertname="AgentmaticRunsDead"}', value: 1 }]

  - interval: 1m
    input_series:
      - { series: 'agentmatic_info{instance="a"}', values: "1x30" }
      - { series: 'agentmatic_handoffs_total{reason="lost"}', values: "0+2x20" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: [{ labels: '{alertname="AgentmaticWorkersLost"}', value: 1 }]

  - interval: 1m
    input_series:
      - { series: 'agentmatic_info{instance="a"}', values: "1x30" }
      - { series: 'agentmatic_checkpoint_write_seconds_bucket{store="postgres",le="1"}', values: "0+9x30" }
      - { series: 'agentmatic_checkpoint_write_seconds_bucket{store="postgres",le="2.5"}', values: "0+10x30" }
      - { series: 'agentmatic_checkpoint_write_seconds_bucket{store="postgres",le="+Inf"}', values: "0+10x30" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: [{ labels: '{alertname="AgentmaticStoreSlow"}', value: 1 }]

  - interval: 1m
    input_series:
      - { series: 'agentmatic_info{instance="a"}', values: "1x30" }
      - { series: 'agentmatic_event_loop_delay_seconds{instance="a"}', values: "3x20" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples: [{ labels: '{alertname="AgentmaticEventLoopHeld"}', value: 1 }]

  - interval: 1m
    input_series:
      - { series: 'agentmatic_info{instance="a"}', values: "1x30" }
      - { series: 'agentmatic_breakers{state="open"}', values: "1x20" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 7m
        exp_samples: [{ labels: '{alertname="AgentmaticBreakerOpen"}', value: 1 }]

  - interval: 1m
    input_series:
      - { series: 'agentmatic_info{instance="a"}', values: "1x30" }
      - { series: 'agentmatic_raft_role{instance="a",role="leader"}', values: "0x20" }
      - { series: 'agentmatic_raft_role{instance="b",role="leader"}', values: "0x20" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: [{ labels: '{alertname="AgentmaticPeersWithoutLeader"}', value: 1 }]

  # One namespace is unhealthy and the larger ones are healthy: the alerts fire and name that namespace.
  - interval: 1m
    input_series:
      - { series: 'agentmatic_info{namespace="gone"}', values: "1x5 stale" }
      - { series: 'agentmatic_info{namespace="eu"}', values: "1x30" }
      - { series: 'agentmatic_info{namespace="us"}', values: "1x30" }
      - { series: 'agentmatic_queue_depth{namespace="eu"}', values: "4x30" }
      - { series: 'agentmatic_queue_depth{namespace="us"}', values: "0x30" }
      - { series: 'agentmatic_active_runs{namespace="eu"}', values: "16x30" }
      - { series: 'agentmatic_active_runs{namespace="us"}', values: "0x30" }
      - { series: 'agentmatic_slots{namespace="eu"}', values: "16x30" }
      - { series: 'agentmatic_slots{namespace="us"}', values: "160x30" }
      - { series: 'agentmatic_runs_total{namespace="eu",status="succeeded"}', values: "0+9x30" }
      - { series: 'agentmatic_runs_total{namespace="eu",status="failed"}', values: "0+1x30" }
      - { series: 'agentmatic_runs_total{namespace="us",status="succeeded"}', values: "0+999x30" }
      - { series: 'agentmatic_checkpoint_write_seconds_bucket{namespace="eu",store="postgres",le="1"}', values: "0x30" }
      - { series: 'agentmatic_checkpoint_write_seconds_bucket{namespace="eu",store="postgres",le="2.5"}', values: "0+1x30" }
      - { series: 'agentmatic_checkpoint_write_seconds_bucket{namespace="eu",store="postgres",le="+Inf"}', values: "0+1x30" }
      - { series: 'agentmatic_checkpoint_write_seconds_bucket{namespace="us",store="postgres",le="1"}', values: "0+999x30" }
      - { series: 'agentmatic_checkpoint_write_seconds_bucket{namespace="us",store="postgres",le="+Inf"}', values: "0+999x30" }
      - { series: 'agentmatic_raft_role{namespace="eu",role="leader"}', values: "0x30" }
      - { series: 'agentmatic_raft_role{namespace="us",role="leader"}', values: "1x30" }
    promql_expr_test:
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - { labels: '{alertname="AgentmaticWorkersGone",namespace="gone"}', value: 1 }
          - { labels: '{alertname="AgentmaticRunsWait",namespace="eu"}', value: 1 }
          - { labels: '{alertname="AgentmaticSlotsFull",namespace="eu"}', value: 1 }
          - { labels: '{alertname="AgentmaticRunsFail",namespace="eu"}', value: 1 }
          - { labels: '{alertname="AgentmaticStoreSlow",namespace="eu"}', value: 1 }
          - { labels: '{alertname="AgentmaticPeersWithoutLeader",namespace="eu"}', value: 1 }
