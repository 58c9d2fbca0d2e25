/** Hands one run off across all three runtimes, on SQLite and Redis, or in a long run on every store. */
import { join } from "node:path";
import { expect, test } from "vitest";
import { type RuntimeName, runtimes } from "../../support/runtimes.ts";
import { sampled } from "../../support/seed.ts";
import { until } from "../../support/wait.ts";
import { type RelayInput, relayResult } from "../cluster/graphs.ts";
import type { WorkerProcess } from "../cluster/support/cluster.ts";
import { cleanVerdict } from "../cluster/support/durability-checker.ts";
import { startRelay } from "../cluster/support/load-generator.ts";
import { openStoreVariant, storeVariants } from "./store-variants.ts";

const input: RelayInput = { rounds: 8, width: 2, ms: 60 };
/** Each of the first two workers kills itself after eight node executions. A kill by the test could come after the run's end. */
const doomed = { graphs: join(import.meta.dirname, "handoff-graphs.ts"), env: { EXECUTIONS: "8" } };

const [node, deno, bun] = runtimes();
const orders = [
  [node!, deno!, bun!],
  [bun!, node!, deno!],
] as const;
const cases = storeVariants.map((variant, index) => {
  const order = orders[index % orders.length]!;
  return { ...variant, order, names: order.map(({ name }) => name).join(", then ") };
});

test.each(sampled(cases, 2, 3))("$store: continues one run on $names", async ({ order, ...variant }) => {
  await using opened = await openStoreVariant(variant);
  const { cluster } = opened;
  const workers: WorkerProcess[] = [];
  const runtimeByPid = new Map<number, RuntimeName>();
  for (const runtime of order) {
    const worker = await cluster.startWorker({ runtime, leaseMs: 3_000, ...(runtime !== order.at(-1) && doomed) });
    workers.push(worker);
    runtimeByPid.set(worker.pid, runtime.name);
  }
  const coordinator = cluster.coordinator([workers[0]!.address]);
  await cluster.ready(coordinator, 1);
  const run = await startRelay(cluster, coordinator, "r0", input);
  for (const [index, next] of workers.slice(1).entries()) {
    const previous = workers[index]!;
    const exit = await until(() => previous.child.exitStatus, {
      what: `the worker on ${runtimeByPid.get(previous.pid)} to do its share`,
      timeoutMs: 60_000,
    });
    expect(exit.signal, previous.child.output).toBe("SIGKILL");
    await cluster.recordStoredTasks(previous.pid);
    coordinator.addWorker(next.address);
  }
  await run.end;
  // The runtimes' monotonic clocks have different origins, so sort by superstep.
  const starts = cluster.starts("r0").toSorted((a, b) => a.step - b.step);
  const executedOn = starts.map(({ pid }) => runtimeByPid.get(pid));
  expect([...new Set(executedOn)]).toEqual(order.map(({ name }) => name));
  expect(executedOn.length).toBeGreaterThanOrEqual(relayResult(input).tasks);
  expect(await cluster.verdict()).toMatchObject(cleanVerdict(1));
});
