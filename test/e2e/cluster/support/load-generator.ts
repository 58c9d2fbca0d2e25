/** Generates load with the relay graph, checks the results and measures hand-off latency. */
import { expect } from "vitest";
import type { EventKind } from "../../../../src/run/events/run-event.ts";
import type { Runner } from "../../../../src/run/runner-interface.ts";
import type { RunEnd } from "../../../../src/run/worker-protocol-types.ts";
import { decodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import { gated, type RelayInput, relay, relayResult, relayStart } from "../graphs.ts";
import { bindGraph } from "./bind-graph.ts";
import type { Cluster } from "./cluster.ts";
import type { ExecutionLogEntry, ExecutionMark, NodeStart } from "./execution-log.ts";

/** A run's position on a thread that it shares with other runs. */
export interface ThreadPosition {
  readonly threadId: string;
  /** 1 for the thread's first run. */
  readonly nth: number;
}

/** Starts a relay; its id counts as accepted once that is acknowledged. */
export async function startRelay(
  cluster: Cluster,
  runner: Runner,
  runId: string,
  input: RelayInput,
  { threadId, nth }: ThreadPosition = { threadId: `t-${runId}`, nth: 1 },
) {
  const graph = bindGraph(relay, runner, cluster.saver);
  const handle = await graph.start(relayStart(input), { threadId, runId }, []);
  cluster.accepted.push(runId);
  return { runId, end: handle.end.then((end) => expectResult(end, runId, input, nth)) };
}

/** Starts a run that blocks in its second step until the file `gate` exists. */
export async function startGated(
  cluster: Cluster,
  runner: Runner,
  runId: string,
  gate: string,
  kinds: readonly EventKind[] = [],
) {
  const graph = bindGraph(gated, runner, cluster.saver);
  const handle = await graph.start({ gate }, { threadId: `t-${runId}`, runId }, kinds);
  cluster.accepted.push(runId);
  return handle;
}

export function expectResult(end: RunEnd, runId: string, input: RelayInput, nth = 1): RunEnd {
  expect(end, `the outcome of ${runId}`).toMatchObject({ status: "succeeded" });
  const { sum, trail } = decodeValue(end.values!) as { sum: number; trail: ExecutionMark[] };
  const result = relayResult(input);
  expect({ runId, sum, tasks: new Set(trail.map(({ taskId }) => taskId)).size }).toEqual({
    runId,
    sum: nth * result.sum,
    tasks: nth * result.tasks,
  });
  return end;
}

/** Keeps a fixed number of runs in flight until it is stopped. */
export class LoadGenerator {
  readonly #lanes: Promise<unknown>;
  #stop = false;

  /** `run` starts a run with the given ID and resolves when it ends. */
  constructor(lanes: number, run: (runId: string) => Promise<unknown>) {
    const lane = async (index: number) => {
      for (let n = 0; !this.#stop; n++) await run(`r${index}-${n}`);
    };
    this.#lanes = Promise.all(Array.from({ length: lanes }, (_, index) => lane(index)));
    // Reported by `stop`.
    this.#lanes.catch(() => undefined);
  }

  /** Stops submitting and waits for the runs in flight. Rethrows the first failure. */
  async stop(): Promise<void> {
    this.#stop = true;
    await this.#lanes;
  }
}

/** Returns the runs that have a node executing in process `pid`. */
export function runsInFlight(cluster: Cluster, pid: number): Set<string> {
  return new Set(cluster.executionLog.unfinished().flatMap((start) => (start.pid === pid ? [start.runId] : [])));
}

/**
 * For each run on process `pid` at time `t`, returns the milliseconds until another process started one of its nodes.
 */
export function measureHandoffs(starts: readonly NodeStart[], pid: number, t: number): number[] {
  const latencies: number[] = [];
  for (const run of Map.groupBy(starts, ({ runId }) => runId).values()) {
    const sorted = run.toSorted((a, b) => a.t - b.t);
    const last = sorted.findLast((start) => start.t <= t);
    const next = sorted.find((start) => start.t > t && start.pid !== pid);
    if (last?.pid === pid && next) latencies.push(next.t - t);
  }
  return latencies;
}

/** Returns each run's longest gap between two supersteps, in milliseconds. */
export function measureStepGaps(lines: readonly ExecutionLogEntry[]): Map<string, number> {
  const ends = new Map(lines.flatMap((line) => (line.at === "end" ? [[line.exec, line.t] as const] : [])));
  const starts = lines.filter((line) => line.at === "start");
  const longest = new Map<string, number>();
  for (const [runId, run] of Map.groupBy(starts, (start) => start.runId)) {
    const steps = [...Map.groupBy(run, ({ step }) => step).values()];
    const spans = steps.map((tasks) => [
      Math.min(...tasks.map(({ t }) => t)),
      Math.max(...tasks.map(({ exec, t }) => ends.get(exec) ?? t)),
    ]);
    spans.sort(([a = 0], [b = 0]) => a - b);
    longest.set(runId, Math.max(0, ...spans.slice(1).map(([begun = 0], n) => begun - spans[n]![1]!)));
  }
  return longest;
}

export interface Percentiles {
  readonly count: number;
  readonly p50: number;
  readonly p99: number;
  readonly max: number;
}

export function computePercentiles(values: readonly number[]): Percentiles {
  const sorted = values.toSorted((a, b) => a - b);
  const at = (part: number) => Math.round(sorted[Math.ceil(sorted.length * part) - 1] ?? Number.NaN);
  return { count: sorted.length, p50: at(0.5), p99: at(0.99), max: at(1) };
}

export function formatPercentiles({ count, p50, p99, max }: Percentiles): string {
  if (count === 0) return "none";
  return `p50 ${p50} ms, p99 ${p99} ms, max ${max} ms (${count})`;
}
