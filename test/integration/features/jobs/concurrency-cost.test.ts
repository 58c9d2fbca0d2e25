/** What a backlog under a workflow's `concurrency` costs in store calls, and in delay for other work. */

import { expect, it, onTestFinished, vi } from "vitest";
import { workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { sampled } from "../../../support/seed.ts";
import { createDeployment } from "../job-apps.ts";

const [latencyMs, size] = [2, 200];

async function submitBacklog(limit: number, workMs: number, gapMs: number) {
  const { start, ports, openStore } = createDeployment();
  const store = openStore();
  let isSlow = false;
  const quotaCalls = { getDocument: 0, putDocument: 0 };
  for (const method of ["getRun", "getDocument", "putDocument"] as const) {
    const call = store[method].bind(store) as (...args: unknown[]) => Promise<never>;
    vi.spyOn(store, method).mockImplementation(async (...args: unknown[]) => {
      const key = (args[0] as { key?: string }).key ?? String(args[0]);
      if (method !== "getRun" && key.startsWith("quota/")) quotaCalls[method]++;
      if (isSlow) await sleep(ports.timers, latencyMs);
      return await call(...args);
    });
  }
  const order: number[] = [];
  const job = workflow({ name: "job", concurrency: limit }, (n: number, ctx) =>
    ctx.task("work", () => sleep(ports.timers, workMs).then(() => void order.push(n))),
  );
  const other = workflow("other", () => ports.clock.monotonicMs());
  const app = await start({ job, other }, { store, slots: 12 });
  await ports.settle(app.graphs.job.invoke(-1, { threadId: "loads-the-catalog" }));
  order.length = 0;
  isSlow = true;
  onTestFinished(() => ports.settle(app.close({ drainMs: 0 })));
  const { graphs } = app;
  const submit = (n: number) => sleep(ports.timers, n * gapMs).then(() => graphs.job.submit(n));
  const runs = await ports.settle(Promise.all(Array.from({ length: size }, (_, n) => submit(n))));
  return { ports, graphs, runs, order, quotaCalls };
}

it.each(sampled([1, 10], 1, 1))(
  "hands a freed permit to the next run in line with less than one read, under a limit of %i",
  async (limit) => {
    const { ports, runs, order, quotaCalls } = await submitBacklog(limit, 20, 1);
    await ports.settle(Promise.all(runs.map((run) => run.result())));
    expect(order).toHaveLength(size);
    expect(order.filter((n, position) => Math.abs(n - position) >= limit)).toEqual([]);
    expect(quotaCalls.putDocument / size).toBeLessThan(2.1);
    expect(quotaCalls.getDocument / size).toBeLessThan(1);
  },
);

it("starts other work before it has dispatched each run of the backlog once", async () => {
  const { ports, graphs } = await submitBacklog(1, 5_000, 0);
  const submittedMs = ports.clock.monotonicMs();
  const startedMs = await ports.settle(graphs.other.invoke(undefined, { threadId: "t" }));
  expect(startedMs - submittedMs).toBeLessThan(10 * latencyMs);
});
