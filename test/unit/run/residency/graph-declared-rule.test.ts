/** Tests a residency rule that is declared on the graph and unknown to the caller. */
import { expect, test, vi } from "vitest";
import { registerGraphs } from "../../../../adapters/cluster/graph-catalog.ts";
import { CoordinatorCore } from "../../../../src/cluster/coordinator/coordinator-core.ts";
import { Worker } from "../../../../src/cluster/worker/worker.ts";
import { Annotation, entrypoint, START, StateGraph } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { buildRunSpec } from "../../../../src/run/request/build-run-spec.ts";
import { auditRun } from "../../../../src/run/residency/audit/audit-runs.ts";
import { expandRule } from "../../../../src/run/residency/rule.ts";
import { Zones } from "../../../../src/run/residency/zones.ts";
import { anyone } from "../../../../src/run/run-record.ts";
import type { Dialer, NewRun } from "../../../../src/run/worker-protocol-types.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { encodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import { MemorySaver } from "../../../../src/storage/checkpoint/memory/memory-saver.ts";
import { deleteThread } from "../../../../src/storage/savers.ts";
import { errorWith, mentioning } from "../../../support/error-matchers.ts";
import { until } from "../../../support/wait.ts";

async function setUp(stack: AsyncDisposableStack) {
  const saver = Object.assign(new MemorySaver({ region: "eu-west-1" }), { shared: true });
  const ran: string[] = [];
  const start = async (region: string, addedRule?: string) => {
    const plan = (name: string, residency?: string) =>
      new StateGraph({ text: Annotation<string> })
        .addNode("answer", ({ text }) => {
          ran.push(`${name} in ${region}`);
          return { text: `${text}!` };
        })
        .addEdge(START, "answer")
        .plan({ name, version: "1", ...(residency === undefined ? {} : { residency }) });
    const worker = new Worker({
      graphs: [plan("bound", "eu"), plan("free", addedRule)],
      saver,
      ports: systemPorts,
      region,
    });
    await worker.start();
    stack.defer(() => worker.drain(0));
    return worker;
  };
  const workers: Record<string, Worker> = { a: await start("us-east-1"), b: await start("eu-west-1") };
  const dialer: Dialer = {
    dial: (address) => {
      const find = () => {
        if (workers[address]) return workers[address].endpoint;
        throw new Error(`connection refused: ${address}`);
      };
      return {
        describe: async () => await find().describe(),
        link: (outbound, signal) => find().link(outbound, signal),
        execute: (run, signal) => find().execute(run, signal),
        close: async () => {},
      };
    },
  };
  const serve = (region: string, addresses: readonly string[] = ["a", "b"]) => {
    const options = { saver, dialer, workers: addresses, region, ports: systemPorts, takeoverMs: 300 };
    const coordinator = new CoordinatorCore(options);
    stack.defer(() => coordinator.close());
    return Object.assign(new RunsService(coordinator), { coordinator });
  };
  return { saver, ran, workers, serve, start };
}

test("applies a graph's rule to runs submitted by graph name, and to their threads", async () => {
  await using stack = new AsyncDisposableStack();
  const { saver, ran, serve } = await setUp(stack);
  const runs = serve("eu-west-1");
  for (const graph of ["bound", "free", "free", "free"]) {
    const { runId } = await runs.submit({ graph, threadId: "t", input: { text: "kept in the EU" } });
    await runs.wait(runId);
    expect((await saver.getRun(runId))?.spec.residency?.regions).toContain("eu-west-1");
  }
  expect(new Set(ran)).toEqual(new Set(["bound in eu-west-1", "free in eu-west-1"]));
  const outside = serve("us-east-1").submit({ graph: "bound", threadId: "u", input: {} });
  await expect(outside).rejects.toThrow(errorWith("ResidencyViolation", { gate: "admission" }, "us-east-1"));
  expect(await saver.listRuns({ threadId: "u", limit: 1 })).toEqual([]);
});

test("an out-of-region worker rejects a direct call before storing anything", async () => {
  await using stack = new AsyncDisposableStack();
  const { saver, workers } = await setUp(stack);
  const context = { correlationId: "" };
  const run: NewRun = {
    type: "new",
    runId: "r",
    threadId: "t",
    graph: "bound",
    input: {},
    maxSteps: 0,
    events: [],
    context,
  };
  const frames = workers.a!.endpoint.execute(run, new AbortController().signal);
  await expect(frames[Symbol.asyncIterator]().next()).rejects.toThrow(
    errorWith("ResidencyViolation", { filter: "residency" }, "us-east-1"),
  );
  expect(await saver.getRun("r")).toBeUndefined();
});

test("a worker binds the thread of a run that was admitted without the graph's rule", async () => {
  await using stack = new AsyncDisposableStack();
  const { saver, workers, ran } = await setUp(stack);
  const graph = { name: "bound", version: "1" };
  const spec = buildRunSpec({ runId: "r", threadId: "t", graph, kind: "input", input: encodeValue({}) }, systemPorts);
  await saver.admit({ spec, coordinator: "older", whenBusy: "enqueue" });
  const context = { correlationId: "" };
  const dispatch = { type: "dispatch", runId: "r", threadId: "t", attempt: 1, graph, context, events: [] } as const;
  expect((await workers.a!.take(dispatch).end).error?.code).toBe("ResidencyViolation");
  expect((await saver.getRun("r"))?.state.status).toBe("queued");
  expect((await workers.b!.take(dispatch).end).status).toBe("succeeded");
  expect(ran).toEqual(["bound in eu-west-1"]);
  expect(await saver.getDocument("residency/t")).toBeDefined();
  expect(await auditRun(saver, "r")).toMatchObject({ regions: ["eu-west-1"], problems: [] });
});

test("an unplaceable run does not bind its thread, and a run that expires in the queue reports why", async () => {
  await using stack = new AsyncDisposableStack();
  const { serve, workers } = await setUp(stack);
  const alone = serve("eu-west-1", ["a"]);
  const run = { graph: "free", threadId: "t", input: {} };
  const only = (...regions: string[]) => ({ context: { residency: { regions } } });
  await expect(alone.submit({ ...run, ...only("eu-west-1") })).rejects.toThrow(
    errorWith("ResidencyViolation", { filter: "residency" }, "eu-west-1", "us-east-1"),
  );
  const complete = serve("eu-west-1");
  const { runId } = await complete.submit({ ...run, ...only("eu") });
  expect((await complete.wait(runId)).run.status).toBe("succeeded");
  // This coordinator reaches an eligible worker, so it would take over the next run.
  await complete.coordinator.close();

  // The run is queued because the worker that has not connected yet might be eligible.
  const waits = serve("eu-west-1", ["a", "later"]);
  const waiting = await waits.submit({ graph: "free", ...only("eu"), deadlineMs: 200 });
  const { error } = (await waits.wait(waiting.runId)).run;
  expect(error?.code).toBe("DeadlineExceeded");
  expect(error?.message).toEqual(mentioning("eu", "us-east-1"));
  expect(workers.later).toBeUndefined();
});

const violation = { code: "ResidencyViolation", message: mentioning("us-east-1") };

test("fails a run accepted outside the region once a worker reports the graph's rule", async () => {
  await using stack = new AsyncDisposableStack();
  const { saver, ran, serve, workers } = await setUp(stack);
  await expect(serve("us-east-1", ["later"]).submit({ graph: "bound" })).rejects.toMatchObject(violation);
  // Without the catalog, as when no worker has started on the store yet, the rule is unknown at admission.
  for (const { key, version } of await saver.listDocuments({ prefix: "graph/", limit: 10 })) {
    await saver.deleteDocument(key, version);
  }
  const outside = serve("us-east-1", ["later"]);
  const { runId } = await outside.submit({ graph: "bound", version: "1", threadId: "t", input: { text: "a secret" } });
  workers.later = workers.b!;
  const result = await outside.wait(runId);
  expect(result).toMatchObject({ run: { status: "failed", error: violation }, output: {} });
  expect(ran).toEqual([]);
  expect(await saver.getDocument("residency/t")).toBeUndefined();
});

test.each([
  ["its coordinator", "eu-west-1", false],
  ["a coordinator inside the rule", "eu-north-1", false],
  ["the next coordinator", "eu-west-1", true],
])("%s fails a run whose graph excludes the store, and says how to delete its input", async (_, region, isOrphan) => {
  await using stack = new AsyncDisposableStack();
  const { saver, ran, serve, start, workers } = await setUp(stack);
  const first = serve(region, ["later"]);
  const { runId } = await first.submit({ graph: "free", version: "1", threadId: "t", input: { text: "a secret" } });
  if (isOrphan) await first.coordinator.close();
  workers.later = await start("eu-north-1", "eu-north-1");
  const runs = isOrphan ? serve(region, ["later"]) : first;
  await runs.coordinator.connect();
  await until(async () => (await runs.get(runId)).status === "failed", { what: "the run to fail" });
  expect((await runs.wait(runId)).run.error).toMatchObject({
    code: "ResidencyViolation",
    message: mentioning("eu-west-1", "deleteThread"),
  });
  expect(ran).toEqual([]);
  await deleteThread(saver, "t");
  expect(await saver.getRun(runId)).toBeUndefined();
});

test("before a graph's first worker, its input crosses no zone and gets every rule that is known", async () => {
  await using stack = new AsyncDisposableStack();
  const { saver, serve } = await setUp(stack);
  const [inside, outside] = [serve("eu-north-1", ["later"]), serve("us-east-1", ["later"])];
  const run = { graph: "new", version: "1" };
  const unknown = errorWith("Unavailable", { reason: "graph-rule-unknown" });
  await expect(outside.submit(run)).rejects.toThrow(unknown);
  await expect(outside.putSchedule({ scheduleId: "s", cron: "0 0 1 1 *", run })).rejects.toThrow(unknown);
  await expect(outside.submit({ graph: "bound", version: "2" })).rejects.toMatchObject(violation);
  expect(await saver.listRuns({ limit: 1 })).toEqual([]);

  await inside.submit({ ...run, runId: "early" });
  inside.coordinator.serve({ name: "new", version: "1", residency: { regions: ["eu"] } });
  await inside.submit({ ...run, runId: "declared" });
  expect((await saver.getRun("declared"))?.spec.residency?.regions).toContain("eu");
  expect((await inside.coordinator.enforcer.ruleOf("early"))?.regions).toContain("eu");
});

test("an out-of-region coordinator releases an adopted run once it learns the graph's rule", async () => {
  await using stack = new AsyncDisposableStack();
  const { saver, ran, serve, workers } = await setUp(stack);
  const spec = {
    threadId: "t",
    graph: { name: "bound", version: "1" },
    kind: "input",
    input: encodeValue({}),
  } as const;
  await saver.admit({
    spec: buildRunSpec({ runId: "r", ...spec }, systemPorts),
    coordinator: "gone",
    whenBusy: "enqueue",
  });
  const stateOf = async () => (await saver.getRun("r"))!.state;
  const outside = serve("us-east-1", ["later"]);
  await outside.coordinator.connect();
  const isAdopted = async () => (await stateOf()).coordinator === outside.coordinator.id;
  await until(isAdopted, { what: "the out-of-region coordinator to adopt the run" });
  workers.later = workers.b!;
  await until(async () => (await stateOf()).coordinator === anyone, { what: "the run to be unassigned" });
  expect(ran).toEqual([]);
  await serve("eu-west-1").coordinator.connect();
  await until(async () => (await stateOf()).status === "succeeded", { what: "the run to finish" });
  expect(ran).toEqual(["bound in eu-west-1"]);
});

test("withholds a run's result from callers outside its thread's current rule", async () => {
  await using stack = new AsyncDisposableStack();
  const { serve, workers } = await setUp(stack);
  const [inside, outside] = [serve("eu-west-1"), serve("us-east-1", ["later"])];
  const run = { graph: "free", version: "1", threadId: "t" };
  const { runId } = await outside.submit({ ...run, input: { text: "a secret" } });
  await inside.submit({ ...run, context: { residency: { regions: ["eu"] } } });
  const result = outside.wait(runId);
  result.catch(() => undefined);
  workers.later = workers.b!;
  await expect(result).rejects.toMatchObject(violation);
  // Later callers are rejected too.
  await expect(outside.wait(runId)).rejects.toMatchObject(violation);
  await expect(outside.join(runId).next()).rejects.toMatchObject(violation);
  expect((await inside.wait(runId)).output).toEqual({ text: "a secret!" });
});

test.each(["connected", "stopped"])("applies a rule that a rollout adds while the old worker is %s", async (state) => {
  await using stack = new AsyncDisposableStack();
  const { saver, serve, start, workers } = await setUp(stack);
  const outside = serve("us-east-1", ["a"]);
  const { coordinator } = outside;
  await coordinator.connect();
  workers.new = await start("eu-west-1", "eu");
  if (state === "connected") coordinator.addWorker("new");
  else {
    await workers.a!.drain(0);
    delete workers.a;
  }
  const countHealthy = () => coordinator.workers().filter(({ healthy, draining }) => healthy && !draining).length;
  await expect.poll(countHealthy).toBe(state === "connected" ? 2 : 0);
  await expect(outside.submit({ graph: "free", version: "1" })).rejects.toMatchObject(violation);
  expect(await saver.listRuns({ limit: 1 })).toEqual([]);
});

test.each([
  ["us-east-1", "eu-west-1", "accepted"],
  ["rack-1", "rack-2", "accepted"],
  ["eu-west-1", "us-east-1", "Unavailable"],
])("without any rule or worker, work from %s for a store in %s is %s", async (region, storeRegion, outcome) => {
  await using stack = new AsyncDisposableStack();
  const saver = Object.assign(new MemorySaver({ region: storeRegion }), { shared: true });
  const refuse = () => {
    throw new Error("connection refused");
  };
  const dialer: Dialer = {
    dial: () => ({ describe: async () => refuse(), link: refuse, execute: refuse, close: async () => {} }),
  };
  const runs = new RunsService(
    stack.use(new CoordinatorCore({ saver, dialer, workers: ["later"], region, ports: systemPorts })),
  );
  stack.defer(() => runs.close());
  const run = { graph: "new", version: "1" };
  const calls = await Promise.allSettled([
    runs.submit(run),
    runs.putSchedule({ scheduleId: "s", cron: "0 0 1 1 *", run }),
  ]);
  expect(calls.map((call) => (call.status === "fulfilled" ? "accepted" : call.reason.code))).toEqual([
    outcome,
    outcome,
  ]);
});

test.each(["us-east-1", "eu-west-1", ""])(
  "a store outside the EU gets no input for an unknown graph or version from a coordinator in %j",
  async (region) => {
    const saver = Object.assign(new MemorySaver({ region: "us-east-1" }), { shared: true });
    const dialer: Dialer = { dial: () => ({ describe: refuse, link: refuse, execute: refuse, close: async () => {} }) };
    await using coordinator = new CoordinatorCore({ saver, dialer, workers: ["later"], region, ports: systemPorts });
    const runs = new RunsService(coordinator);
    const run = { graph: "new", version: "1" };
    const unknown = errorWith("Unavailable", { reason: "graph-rule-unknown" });
    await expect(runs.submit(run)).rejects.toThrow(unknown);
    await expect(runs.putSchedule({ scheduleId: "s", cron: "0 0 1 1 *", run })).rejects.toThrow(unknown);
    await registerGraphs(saver, [entrypoint({ name: "other", version: "1" }, () => 1)]);
    await expect(runs.submit({ graph: "other", version: "2" })).rejects.toThrow(unknown);
    expect(await saver.listRuns({ limit: 1 })).toEqual([]);
    expect(await runs.submit({ graph: "other", version: "1" })).toMatchObject({ status: "queued" });
  },
);

function refuse(): never {
  throw new Error("connection refused");
}

test("a pinned worker refuses a run without a rule from a direct caller, and from a coordinator that does not know", async () => {
  await using stack = new AsyncDisposableStack();
  const { saver, ran, workers, serve } = await setUp(stack);
  const runs = serve("eu-west-1", ["b"]);
  await runs.coordinator.connect();
  await until(() => runs.coordinator.workers().some(({ healthy }) => healthy), { what: "the worker's welcome" });
  // Like a coordinator before 0.4, this one has learned nothing of it.
  workers.b!.served = () => ({ pinnedRegions: expandRule("eu", new Zones()).regions });
  const context = { correlationId: "c" };
  const direct: NewRun = {
    type: "new",
    runId: "",
    threadId: "",
    graph: "free",
    input: {},
    context,
    maxSteps: 0,
    events: [],
  };
  const frames = workers.b!.endpoint.execute(direct, new AbortController().signal);
  await expect(frames[Symbol.asyncIterator]().next()).rejects.toThrow(errorWith("ResidencyViolation", {}, "pinned"));
  expect(await saver.listRuns({ limit: 1 })).toEqual([]);

  const refusals = vi.spyOn(workers.b!.enforcer.auditWriter, "recordRejection");
  const { runId } = await runs.submit({ graph: "free" });
  await until(() => refusals.mock.calls.length > 0, { what: "the refusal" });
  expect((await runs.wait((await runs.submit({ graph: "bound" })).runId)).run.status).toBe("succeeded");
  expect(ran).toEqual(["bound in eu-west-1"]);
  runs.coordinator.addWorker("a");
  expect((await runs.wait(runId)).run.status).toBe("succeeded");
  expect(ran).toEqual(["bound in eu-west-1", "free in us-east-1"]);
});
