/** Decides from a worker's metrics whether it needs more processes or a cluster. */

/** One scrape of `/metrics`. */
export interface MetricsSample {
  readonly atMs: number;
  readonly queueDepth: number;
  readonly activeRuns: number;
  readonly slots: number;
  readonly loopDelaySeconds: number;
  readonly cpuSeconds: number;
  readonly memoryBytes: number;
  /** The total execution time of all finished runs. */
  readonly runSeconds: number;
  readonly runsEnded: number;
}

export interface Diagnosis {
  readonly verdict: "one process is enough" | "use the other cores first" | "a cluster would help";
  readonly findings: readonly string[];
  readonly seconds: number;
  readonly runsAtOnce: number;
  readonly queueDepth: number;
  readonly loopDelaySeconds: number;
  /** The average number of busy CPU cores. */
  readonly coresBusy: number;
  /** The fraction of run time spent waiting for models, tools and the store. */
  readonly waiting: number | undefined;
  readonly memoryBytesPerMinute: number;
}

/** Below this concurrency, a cluster is not worth its operating cost. */
const minClusterConcurrency = 100;
const maxDelaySeconds = 0.1;
const minBusyCores = 0.7;
/** Memory growth per minute above which warm-up is an unlikely cause. */
const minGrowthBytes = 20 * 1024 * 1024;
const mebibyte = 1024 * 1024;

/** Takes at least two samples in chronological order, and the host's core count. */
export function diagnose(samples: readonly MetricsSample[], cores: number): Diagnosis {
  const [first, last] = [samples[0]!, samples.at(-1)!];
  const seconds = (last.atMs - first.atMs) / 1_000;
  const peak = (pick: (sample: MetricsSample) => number) => Math.max(...samples.map(pick));
  const coresBusy = (last.cpuSeconds - first.cpuSeconds) / seconds;
  const runSecondsSpent = last.runSeconds - first.runSeconds;
  const summary = {
    seconds,
    runsAtOnce: peak(({ activeRuns }) => activeRuns),
    queueDepth: peak(({ queueDepth }) => queueDepth),
    loopDelaySeconds: peak(({ loopDelaySeconds }) => loopDelaySeconds),
    coresBusy,
    waiting: runSecondsSpent > 0 ? Math.max(0, 1 - (coresBusy * seconds) / runSecondsSpent) : undefined,
    memoryBytesPerMinute: ((last.memoryBytes - first.memoryBytes) / seconds) * 60,
  };
  const full = samples.filter(({ queueDepth, activeRuns, slots }) => queueDepth > 0 && activeRuns >= slots).length;
  const late = summary.loopDelaySeconds > maxDelaySeconds;
  const busy = coresBusy > minBusyCores;
  const findings = [
    ...(full > samples.length / 2 && !busy
      ? ["runs wait for a slot while the CPU is idle: remove or raise --slots, or add memory"]
      : []),
    ...(late
      ? [`the event loop is up to ${Math.round(summary.loopDelaySeconds * 1_000)} ms late: runs wait for each other`]
      : []),
    ...(summary.waiting !== undefined && summary.waiting > 0.9
      ? [
          `${Math.round(summary.waiting * 100)} % of run time is spent waiting for models, tools and the store: more workers will not reduce that`,
        ]
      : []),
    ...(summary.memoryBytesPerMinute > minGrowthBytes
      ? [
          `memory grows by ${Math.round(summary.memoryBytesPerMinute / mebibyte)} MiB a minute: watch it for longer, and set --max-memory`,
        ]
      : []),
    ...(summary.runsAtOnce < minClusterConcurrency
      ? [`${summary.runsAtOnce} concurrent runs; a cluster pays off from about ${minClusterConcurrency}`]
      : []),
  ];
  const overloaded = (late || full > samples.length / 2) && busy;
  const spare = cores - coresBusy > 1;
  const verdict = !overloaded ? "one process is enough" : spare ? "use the other cores first" : "a cluster would help";
  return {
    verdict,
    findings: [
      ...findings,
      ...(verdict === "use the other cores first"
        ? [`${cores} cores, ${coresBusy.toFixed(1)} of them busy: --processes auto`]
        : []),
    ],
    ...summary,
  };
}

/** Parses Prometheus text. Missing metrics count as 0. */
export function parseSample(text: string, atMs: number): MetricsSample {
  const sums = new Map<string, number>();
  for (const line of text.split("\n")) {
    const [, name, value] = /^(agentmatic_\w+)(?:\{[^}]*\})?\s+(\S+)/.exec(line) ?? [];
    if (name !== undefined) sums.set(name, (sums.get(name) ?? 0) + Number(value));
  }
  const total = (name: string) => sums.get(name) ?? 0;
  return {
    atMs,
    queueDepth: total("agentmatic_queue_depth"),
    activeRuns: total("agentmatic_active_runs"),
    slots: total("agentmatic_slots"),
    loopDelaySeconds: total("agentmatic_event_loop_delay_seconds"),
    cpuSeconds: total("agentmatic_cpu_seconds_total"),
    memoryBytes: total("agentmatic_memory_bytes"),
    runSeconds: total("agentmatic_run_seconds_sum"),
    runsEnded: total("agentmatic_run_seconds_count"),
  };
}
