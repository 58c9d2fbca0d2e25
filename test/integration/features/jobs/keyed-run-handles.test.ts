/** Callers address each run of a key by its own ID. */

import { expect, test } from "vitest";
import { workflow } from "../../../../src/mod.ts";
import { keyThreadId } from "../../../../src/run/workflow-key.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { createDeployment } from "../job-apps.ts";

async function deploy(options: { debounceMs?: number } = {}) {
  const { start, ports } = createDeployment();
  const job = workflow({ name: "job", key: () => "k", ...options }, async (waitMs: number, ctx) => {
    if (waitMs > 0) await ctx.sleep(waitMs);
    const result = await ctx.waitForSignal("go");
    if (result === "fail") throw new Error("planned");
    return result;
  });
  return { ports, job: (await start({ job })).graphs.job };
}

test("a signal's idempotency key belongs to one run", async () => {
  const { ports, job } = await deploy();
  for (const value of ["first", "second"]) {
    const run = await job.submit(0);
    const signal = () => ports.settle(run.signal("go", value, { idempotencyKey: "approved" }));
    expect([await signal(), await signal()]).toEqual([{ duplicate: false }, { duplicate: true }]);
    expect(await ports.settle(run.result())).toBe(value);
    expect(await signal()).toEqual({ duplicate: true });
  }
});

test("a refusal names the run that is in the way, and a retry waits behind it", async () => {
  const { ports, job } = await deploy();
  const failed = await job.submit(0);
  await ports.settle(failed.signal("go", "fail"));
  await ports.advance(5_000);
  await job.submit(60_000, { runId: "next" });
  await ports.advance(70_000);
  await expect(ports.settle(job.submit(0, { whenBusy: "reject" }))).rejects.toThrow("Cancel run next, or");
  await ports.settle(failed.retry());
  expect((await failed.get()).status).toBe("queued");
});

test("cancelling a key passes over the runs that a debounce has replaced", async () => {
  const { ports, job } = await deploy({ debounceMs: 1_000 });
  const burst = async (...runIds: string[]) => {
    for (const runId of runIds) await job.submit(0, { runId }).then(() => ports.advance(100));
    await ports.advance(5_000);
  };
  await burst("replaced", "waiting");
  await burst("displaced", "held");
  expect(await ports.settle(job.cancel({ key: "k" }))).toEqual(["waiting", "held"]);
});

test("a signal to the key itself is refused", async () => {
  const { job } = await deploy();
  await expect(job.signal(keyThreadId("job", "k", undefined, ""), "go")).rejects.toEqual(
    errorWith("InvalidArgument", { field: "threadId" }, "run(id).signal()"),
  );
});
