import { describe, expect, test, vi } from "vitest";
import { AgentmaticError, Annotation, Command, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { auditRun } from "../../../../src/run/residency/audit/audit-runs.ts";
import { withoutRefresh } from "../../../../src/storage/retention/expiry/ttl-refreshing-saver.ts";
import { erase, RunExpiry, refreshed, ThreadExpiry } from "../../../../src/storage/savers.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { errorWith } from "../../../support/error-matchers.ts";

const dayMs = 86_400_000;
const region = "eu-west-1";

function setUp(interruptBefore: "work"[] = []) {
  const ports = virtualPorts();
  const saver = refreshed(new MemorySaver({ region }), { ports });
  const graph = new StateGraph({
    ask: Annotation<boolean>(),
    log: Annotation<unknown[]>({ reducer: (a, b) => [...a, ...b], default: () => [] }),
  })
    .addNode("work", ({ ask }, ctx) => ({ log: [ask ? ctx.interrupt("approve?") : "done"] }))
    .addEdge(START, "work")
    .compile({ name: "work", checkpointer: saver, ports, region, interruptBefore });
  const runIds = async () => (await saver.listRuns({ limit: 100 })).map(({ spec }) => spec.runId);
  return { saver, graph, runIds, options: { ttlMs: dayMs, ports }, age: () => ports.clock.advance(2 * dayMs) };
}

describe("ThreadExpiry", () => {
  const thread = { threadId: "t" };

  test("keeps an interrupted thread until it has been resumed", async () => {
    const { saver, graph, options, age } = setUp();
    const expiry = new ThreadExpiry(saver, options);
    await graph.invoke({ ask: true }, thread);
    await age();
    expect(await expiry.sweep()).toBe(0);
    expect((await graph.invoke(new Command({ resume: "yes" }), thread)).log).toEqual(["yes"]);
    await age();
    expect(await expiry.sweep()).toBe(1);
  });

  test("keeps a thread that was edited at a breakpoint", async () => {
    const { saver, graph, options, age } = setUp(["work"]);
    await graph.invoke({}, thread);
    await graph.updateState(thread, { log: ["edited"] });
    await age();
    expect(await new ThreadExpiry(saver, options).sweep()).toBe(0);
  });

  test("skips a corrupt thread record", async () => {
    const { saver, graph, options, age } = setUp();
    await saver.putDocument({ key: "thread/bad", version: "1", expected: null, value: new TextEncoder().encode("{") });
    await graph.invoke({}, thread);
    await age();
    expect(await new ThreadExpiry(saver, options).sweep()).toBe(1);
  });

  test("deletes an interrupted thread with expireInterrupted", async () => {
    const { saver, graph, options, age } = setUp();
    await graph.invoke({ ask: true }, thread);
    await age();
    expect(await new ThreadExpiry(saver, { ...options, expireInterrupted: true }).sweep()).toBe(1);
  });
});

describe("RunExpiry", () => {
  test("deletes old runs and keeps the thread's state", async () => {
    const { saver, graph, options, age, runIds } = setUp();
    for (const runId of ["a", "b"]) await graph.invoke({}, { threadId: "t", runId });
    await age();
    for (const runId of ["c", "d"]) await graph.invoke({}, { threadId: "t", runId });
    expect(await new RunExpiry(saver, options).sweep()).toBe(2);
    expect(await runIds()).toEqual(["c", "d"]);
    expect((await graph.invoke({}, { threadId: "t" })).log).toHaveLength(5);
  });

  test("keeps the run that wrote the current state when a newer run wrote nothing", async () => {
    const { saver, graph, options, age, runIds } = setUp();
    for (const runId of ["a", "b"]) await graph.invoke({}, { threadId: "t", runId });
    const resume = graph.invoke(new Command({ resume: "yes" }), { threadId: "t", runId: "rejected" });
    await expect(resume).rejects.toBeInstanceOf(AgentmaticError);
    await age();
    await new RunExpiry(saver, options).sweep();
    expect(await runIds()).toEqual(["b", "rejected"]);
  });

  test("leaves a thread erasable by each of its callers", async () => {
    const { saver, graph, options, age, runIds } = setUp();
    for (const runId of ["x1", "x2", "y1"])
      await graph.invoke({}, { threadId: "t", runId, caller: `user-${runId[0]}` });
    await age();
    await new RunExpiry(saver, options).sweep();
    expect(await runIds()).toEqual(["x2", "y1"]);
    expect(await erase(saver, { caller: "user-x" })).toMatchObject({ threads: 1 });
  });

  test("leaves the audit records of expired runs valid and erasable", async () => {
    const { saver, graph, options, age } = setUp();
    for (const caller of ["mia", "bob"]) {
      for (const runId of [`${caller}1`, `${caller}2`])
        await graph.invoke({}, { threadId: caller, runId, caller, residency: "eu" });
    }
    await age();
    expect(await new RunExpiry(saver, options).sweep()).toBe(2);
    const planned = await erase(saver, { caller: "mia" }, { dryRun: true });
    expect(await erase(saver, { caller: "mia" })).toEqual(planned);
    expect(await auditRun(saver, "mia1")).toBeUndefined();
    expect(await auditRun(saver, "bob1")).toMatchObject({ status: "gone", problems: [] });
  });

  test.each(["has an undelivered webhook", "cannot be deleted"])(
    "does not revive a cancelled wait whose run %s",
    async (obstacle) => {
      const { saver, options, age } = setUp();
      const { ports } = options;
      const graph = new StateGraph({ payload: Annotation<unknown>() })
        .addNode("wait", async (_, ctx) => ({ payload: await ctx.waitForSignal("go") }))
        .addEdge(START, "wait")
        .compile({ checkpointer: saver, ports });
      const abort = new AbortController();
      const waiting = graph.invoke({}, { threadId: "t", runId: "r", signal: abort.signal });
      await ports.advance(1_000);
      abort.abort();
      await expect(ports.settle(waiting)).rejects.toMatchObject({ code: "Cancelled" });
      await expect(graph.invoke(new Command({ resume: 1 }), { threadId: "t" })).rejects.toThrow(
        errorWith("FailedPrecondition"),
      );
      await age();

      const inner = withoutRefresh(saver);
      const deleteRun = inner.deleteRun.bind(inner);
      if (obstacle === "cannot be deleted") {
        const busy = new AgentmaticError("ThreadBusy", "busy");
        vi.spyOn(inner, "deleteRun").mockImplementation((id) => (id === "r" ? Promise.reject(busy) : deleteRun(id)));
      } else await saver.putDocument({ key: "webhook/r", version: "1", expected: null, value: new Uint8Array(1) });
      await new RunExpiry(saver, options).sweep();

      await graph.signal("t", "go", "late");
      await ports.advance(1_000);
      expect((await graph.getState({ threadId: "t" }))?.values.payload).toBeUndefined();
    },
  );

  test("keeps runs with an undelivered webhook and runs of interrupted threads", async () => {
    const { saver, graph, options, age } = setUp();
    for (const runId of ["a", "b"]) await graph.invoke({}, { threadId: "hooked", runId });
    await saver.putDocument({ key: "webhook/a", version: "1", expected: null, value: new Uint8Array(1) });
    for (const ask of [false, true]) await graph.invoke({ ask }, { threadId: "waiting" });
    await age();
    expect(await new RunExpiry(saver, options).sweep()).toBe(0);
  });
});
