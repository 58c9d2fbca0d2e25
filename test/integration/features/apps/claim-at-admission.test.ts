/** An app claims a run for its own worker in the write that admits it. */

import { describe, expect, it, onTestFinished, vi } from "vitest";
import { Worker } from "../../../../src/cluster/worker/worker.ts";
import { AgentmaticError, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { createDeployment } from "../job-apps.ts";

async function deploy(options: object = {}, region?: string) {
  const { start, ports, openStore } = createDeployment(region);
  const store = Object.defineProperty(openStore(), "shared", { value: true });
  const admitNow = store.admit.bind(store);
  const [admit, claim] = [vi.spyOn(store, "admit"), vi.spyOn(store, "claim")];
  const started: number[] = [];
  const waiter = workflow("waiter", async (_: number, ctx) => await ctx.waitForSignal("go"));
  const job = workflow("job", (n: number, ctx) =>
    ctx.task("work", async () => {
      started.push(n);
      await sleep(ports.timers, 100);
      return n;
    }),
  );
  // An app whose timers are marked as virtual makes no recovery sweeps.
  const timers = { after: ports.timers.after.bind(ports.timers) };
  const replica = (more: object = {}) => start({ job, waiter }, { ports: { ...ports, timers }, ...more });
  const app = await replica({ store, ...options });
  const invoke = (n: number, threadId = `t${n}`) => app.graphs.job.invoke(n, { threadId, runId: `r${n}`, user: "u" });
  const stateOf = async (n: number) => (await store.getRun(`r${n}`))!.state;
  return { app, store, replica, ports, admit, admitNow, claim, started, invoke, stateOf };
}

it("a submitted run and its wake-up need no claim of their own", async () => {
  const { app, ports, claim } = await deploy();
  const run = await app.graphs.waiter.submit(0);
  await ports.advance(1_000);
  await ports.settle(run.signal("go", 1));
  expect(await ports.settle(run.result())).toBe(1);
  expect(claim).not.toHaveBeenCalled();
});

it("a woken run keeps its attempt if a waiting caller finds it before the response to its wake-up", async () => {
  const { app, store, ports } = await deploy();
  const run = await app.graphs.waiter.submit(0, { runId: "r1" });
  await ports.advance(1_000);
  const wake = store.waits.wake.bind(store.waits);
  vi.spyOn(store.waits, "wake").mockImplementationOnce((request) =>
    wake(request).finally(() => sleep(ports.timers, 50)),
  );
  const signalling = run.signal("go", 1);
  await ports.advance(10);
  expect(await ports.settle(Promise.all([run.result(), signalling]))).toContain(1);
  expect((await store.getRun("r1"))!.state).toMatchObject({ status: "succeeded", attempt: 2, history: [] });
});

describe("a run that is invoked in an app", () => {
  it("needs no claim of its own, and executes once if it is repeated", async () => {
    const { ports, claim, started, invoke, stateOf } = await deploy();
    expect([await ports.settle(invoke(1)), await ports.settle(invoke(1))]).toEqual([1, 1]);
    expect(claim).not.toHaveBeenCalled();
    expect(started).toEqual([1]);
    expect(await stateOf(1)).toMatchObject({ status: "succeeded", attempt: 1 });
  });

  it.each([
    ["all slots are taken", { slots: 1 }, undefined, 2],
    ["its thread is busy", {}, "t", 2],
    ["its queue key has a limit", { queue: { perKey: { concurrency: 1 } } }, undefined, 3],
  ])("waits for its turn if %s", async (_, options, threadId, claims) => {
    const { ports, claim, started, invoke, stateOf } = await deploy(options);
    const results = Promise.all([1, 2, 3].map((n) => invoke(n, threadId)));
    await ports.advance(50);
    expect(started).toHaveLength(1);
    expect(await ports.settle(results)).toEqual([1, 2, 3]);
    expect(claim).toHaveBeenCalledTimes(claims);
    expect(await stateOf(3)).toMatchObject({ attempt: 1 });
  });

  it("is claimed separately if its thread can have a residency rule", async () => {
    const { ports, claim, invoke } = await deploy({}, "eu-west-1");
    await ports.settle(invoke(1));
    expect(claim).toHaveBeenCalledOnce();
  });

  it("is handed off without blame if the worker refuses it", async () => {
    const { ports, started, invoke, stateOf } = await deploy();
    const take = vi.spyOn(Worker.prototype, "take").mockImplementationOnce(() => {
      throw new AgentmaticError("ResourceExhausted", "The worker is at its limit.");
    });
    onTestFinished(() => take.mockRestore());
    expect(await ports.settle(invoke(1))).toBe(1);
    expect(started).toEqual([1]);
    expect(await stateOf(1)).toMatchObject({ attempt: 2, poison: 0, history: [{ reason: "refused" }] });
  });

  it("is recovered if the response to its admission is lost", async () => {
    const { ports, admit, admitNow, started, invoke, stateOf } = await deploy({ slots: 1 });
    admit.mockImplementationOnce(async (admission) => {
      await admitNow(admission);
      throw new AgentmaticError("Unavailable", "The connection was lost.");
    });
    await ports.settle(invoke(1)).catch(() => undefined);
    await ports.advance(60_000);
    expect((await stateOf(1)).status).toBe("succeeded");
    expect(started).toEqual([1]);
  });

  it("starts at once if its repetition overtakes the response to its admission", async () => {
    const { ports, admit, admitNow, started, invoke, stateOf } = await deploy();
    admit.mockImplementationOnce((admission) => admitNow(admission).finally(() => sleep(ports.timers, 50)));
    const results = Promise.all([invoke(1), sleep(ports.timers, 10).then(() => invoke(1))]);
    await ports.advance(500);
    expect(await stateOf(1)).toMatchObject({ status: "succeeded", poison: 0 });
    expect(await ports.settle(results)).toEqual([1, 1]);
    expect(started).toEqual([1]);
  });

  it("stops at once if it is cancelled before the response to its admission", async () => {
    const { app, ports, admit, admitNow, invoke, stateOf } = await deploy();
    admit.mockImplementationOnce((admission) => admitNow(admission).finally(() => sleep(ports.timers, 50)));
    const invoked = invoke(1).catch(() => undefined);
    await ports.advance(10);
    await ports.settle(Promise.all([app.runs.cancel("r1"), invoked]));
    expect((await stateOf(1)).status).toBe("cancelled");
  });

  it("continues at another replica if its own closes during the admission", async () => {
    const { app, replica, ports, admit, admitNow, started, invoke, stateOf } = await deploy();
    admit.mockImplementationOnce((admission) => sleep(ports.timers, 50).then(() => admitNow(admission)));
    const invoked = invoke(1).catch(() => undefined);
    await ports.advance(10);
    await ports.settle(Promise.all([app.close({ drainMs: 1_000 }), invoked]));
    await replica();
    await ports.advance(60_000);
    expect((await stateOf(1)).status).toBe("succeeded");
    expect(started).toEqual([1]);
  });
});
