/** Injects a sequence of faults into peers under load, then checks the durability guarantee. */
import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "vitest";
import { AgentmaticError } from "../../../src/mod.ts";
import { isLong } from "../../support/seed.ts";
import { until } from "../../support/wait.ts";
import { cleanVerdict } from "../cluster/support/durability-checker.ts";
import {
  computePercentiles,
  formatPercentiles,
  LoadGenerator,
  measureHandoffs,
  startRelay,
} from "../cluster/support/load-generator.ts";
import { shuffleFaults } from "../cluster/support/shuffle-faults.ts";
import { expectEvents, streamRelay } from "../cluster/support/stream-assertions.ts";
import type { Fault, FaultContext } from "./peer-faults.ts";
import { PeerGroup, type PeerGroupOptions } from "./peer-group.ts";

const lanes = 3;
const input = isLong ? { rounds: 4, width: 2, ms: 40 } : { rounds: 3, width: 2, ms: 120 };
/** All runs must finish within this time after the last fault, even on a loaded machine. */
export const settleTimeoutMs = 180_000;
/** The time allowed for one fault, including recovery. */
export const faultTimeoutMs = 60_000;

export interface ChaosOptions extends PeerGroupOptions {
  /** The keys appear in reports. */
  readonly kinds: Readonly<Record<string, Fault>>;
  readonly faults: number;
}

/** Throws if a run or event was lost or a finished step was repeated. */
export async function runChaos(
  { kinds, faults, ...options }: ChaosOptions,
  random: () => number,
  seed: number,
): Promise<void> {
  await using group = await PeerGroup.open(options);
  const { cluster } = group;
  const context: FaultContext = { group, random, losses: [] };
  const waits: { readonly during: string; readonly ms: number }[] = [];
  let during = "no fault";
  const recordAdmission = (beganMs: number, faultAtStart: string) =>
    waits.push({ during: faultAtStart, ms: performance.now() - beganMs });
  const applications = Array.from({ length: lanes }, () => group.application());
  const load = new LoadGenerator(lanes, async (runId) => {
    const application = applications[Number(runId[1])]!;
    const [beganMs, faultAtStart] = [performance.now(), during];
    if (runId.startsWith("r0")) {
      const stream = await retry(() => streamRelay(cluster, application, runId, input));
      recordAdmission(beganMs, faultAtStart);
      await stream.done;
      expect(stream.broken, `${runId}: stream error`).toBeUndefined();
      expectEvents(stream, input);
    } else {
      const { end } = await retry(() => startRelay(cluster, application, runId, input));
      recordAdmission(beganMs, faultAtStart);
      await end;
    }
  });
  const injected: string[] = [];
  const next = shuffleFaults(Object.keys(kinds), random);
  while (injected.length < faults) {
    const kind = next.next().value;
    await sleep(500 + random() * 1_000);
    during = kind;
    await kinds[kind]!(context);
    during = "no fault";
    injected.push(kind);
  }
  await load.stop();
  const countUnfinished = async () =>
    (await cluster.saver.listRuns({ statuses: ["queued", "running"], limit: 1 })).length;
  await until(async () => (await countUnfinished()) === 0, {
    what: "every run to end",
    timeoutMs: settleTimeoutMs,
    everyMs: 50,
  });

  const msOf = (kind: string) => waits.flatMap((wait) => (wait.during === kind ? [wait.ms] : []));
  const verdict = await cluster.verdict();
  const starts = cluster.starts();
  const handoffLatencies = context.losses.flatMap(({ t, pid }) => measureHandoffs(starts, pid, t));
  const admissionLatencies = ["no fault", ...new Set(injected)].map(
    (kind) => `${kind} ${formatPercentiles(computePercentiles(msOf(kind)))}`,
  );
  console.info(
    [
      `${options.size} peers, ${options.consensus}, ${options.kind}, seed ${seed}: ${injected.join(", ")}`,
      `${verdict.accepted} runs accepted: lost ${verdict.lost}, committed twice ${verdict.committedTwice}, finished tasks run again ${verdict.finishedTasksRerun}, effects twice ${verdict.effectsTwice}`,
      `admission latency: ${admissionLatencies.join("; ")}`,
      `hand-off latency: ${formatPercentiles(computePercentiles(handoffLatencies))}`,
    ].join("\n"),
  );
  expect(verdict).toMatchObject(cleanVerdict(cluster.accepted.length));
}

/** Retries while the cluster is unavailable. Reusing the run ID makes this idempotent. */
async function retry<T>(start: () => Promise<T>): Promise<T> {
  const attempt = async () =>
    await start().catch((thrown: unknown) => {
      if (AgentmaticError.is(thrown, "Unavailable")) return undefined;
      throw thrown;
    });
  return await until(attempt, { what: "a run to be accepted", timeoutMs: settleTimeoutMs, everyMs: 100 });
}
