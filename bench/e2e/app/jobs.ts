/** The small workflows that every durable system runs, and the cases that drive them inside the application's process. */
import { setTimeout as sleep } from "node:timers/promises";
import { runConcurrently } from "../harness/run-concurrently.ts";

export interface JobInput {
  readonly id: string;
  /** The number of tasks before the last one. */
  readonly rounds: number;
  /** What follows each of them. */
  readonly wait?: keyof typeof sleepsMs | "signal";
}

/** The durable calls of a system. */
export interface Steps {
  task(name: string, work: () => unknown): PromiseLike<unknown>;
  sleep(ms: number): PromiseLike<unknown>;
  waitForSignal(): PromiseLike<unknown>;
}

/** Starts `runJob` on a system. */
export interface JobClient {
  invoke(input: JobInput): Promise<unknown>;
  /** Only agentmatic supports `concurrency` here. */
  submit(input: JobInput, concurrency?: 1 | 10): Promise<unknown>;
  /** In the `replicas` workload, agentmatic sends it through a second app. */
  signal(id: string): Promise<unknown>;
}

/** Long enough for every system to take the run out of memory. */
const pauseMs = 3_000;
/** A second is the shortest sleep at which agentmatic pauses. */
const sleepsMs = { sleep: pauseMs, "sleep of a second": 1_000, "short sleep": 1 };
/** The time between two lone runs. It does not divide a second, so that no wake-up coincides with a start. */
const loneGapMs = 47;
/** When each run has reached its last task. */
const lastTaskMs: Map<string, number> = new Map();

export async function runJob({ id, rounds, wait }: JobInput, steps: Steps): Promise<void> {
  for (let round = 0; round < rounds; round++) {
    await steps.task("item", () => "a");
    if (wait) await (wait === "signal" ? steps.waitForSignal() : steps.sleep(sleepsMs[wait]));
  }
  await steps.task("last", () => void lastTaskMs.set(id, performance.now()));
}

/** Each case does `size` operations, and returns their latencies if it has any. */
export const cases = {
  "one sleep": (client, size) => submitAll(client, size, { rounds: 1, wait: "sleep" }),
  "one signal": (client, size) => submitAll(client, size, { rounds: 1, wait: "signal" }),
  "a task in a loop": (client, rounds) => invokeLoop(client, { rounds }),
  "a task and a short sleep in a loop": (client, rounds) => invokeLoop(client, { rounds, wait: "short sleep" }),
  "no limit": (client, size) => submitAll(client, size, { rounds: 0 }),
  "concurrency 1": (client, size) => submitAll(client, size, { rounds: 0 }, 1),
  "concurrency 10": (client, size) => submitAll(client, size, { rounds: 0 }, 10),
  "one task, alone": (client, size) =>
    runConcurrently(size, 1, async () => {
      const startMs = performance.now();
      await client.invoke({ id: crypto.randomUUID(), rounds: 0 });
      return performance.now() - startMs;
    }),
  "one sleep, alone": (client, size) => submitApart(client, size, "sleep of a second"),
  "one signal, alone": (client, size) => submitApart(client, size, "signal"),
  "signal to next task": (client, size) => signalCallers(client, size, ({ signalMs, taskMs }) => taskMs - signalMs),
  "last task to result": (client, size) => signalCallers(client, size, ({ taskMs, resultMs }) => resultMs - taskMs),
} satisfies Record<string, (client: JobClient, size: number) => Promise<number[]>>;

export type CaseName = keyof typeof cases;

async function submitAll(
  client: JobClient,
  runs: number,
  job: Omit<JobInput, "id">,
  limit?: 1 | 10,
): Promise<number[]> {
  const ids = Array.from({ length: runs }, () => crypto.randomUUID());
  const finalCount = lastTaskMs.size + runs;
  await runConcurrently(runs, 64, (index) => client.submit({ ...job, id: ids[index]! }, limit));
  if (job.wait === "signal") {
    await sleep(pauseMs);
    await runConcurrently(runs, 64, (index) => client.signal(ids[index]!));
  }
  // Waiting for each result would add a subscriber's cost. The last half second covers what follows a run's last task.
  while (lastTaskMs.size < finalCount) await sleep(50);
  await sleep(500);
  return [];
}

async function submitApart(client: JobClient, runs: number, wait: NonNullable<JobInput["wait"]>): Promise<number[]> {
  const finalCount = lastTaskMs.size + runs;
  await runConcurrently(runs, runs, async (index) => {
    const id = crypto.randomUUID();
    await sleep(index * loneGapMs);
    await client.submit({ id, rounds: 1, wait });
    if (wait === "signal") await sleep(5.5 * loneGapMs).then(() => client.signal(id));
  });
  while (lastTaskMs.size < finalCount) await sleep(50);
  await sleep(100);
  return [];
}

async function invokeLoop(client: JobClient, job: Omit<JobInput, "id">): Promise<number[]> {
  await client.invoke({ ...job, id: crypto.randomUUID() });
  return [];
}

/** The callers have waited long enough for their polling to slow down. The signals are spread, so that they share no batch. */
function signalCallers(
  client: JobClient,
  runs: number,
  latencyOf: (times: { signalMs: number; taskMs: number; resultMs: number }) => number,
): Promise<number[]> {
  return runConcurrently(runs, runs, async (index) => {
    const id = crypto.randomUUID();
    const ended = client.invoke({ id, rounds: 1, wait: "signal" }).then(() => performance.now());
    await sleep(pauseMs + index * 137);
    const signalMs = performance.now();
    const [resultMs] = await Promise.all([ended, client.signal(id)]);
    return latencyOf({ signalMs, taskMs: lastTaskMs.get(id)!, resultMs });
  });
}
