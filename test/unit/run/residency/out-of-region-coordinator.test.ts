/** Tests a coordinator outside a run's allowed regions that shares the store and workers with one inside. */
import { expect, test, vi } from "vitest";
import { CoordinatorCore } from "../../../../src/cluster/coordinator/coordinator-core.ts";
import { Worker } from "../../../../src/cluster/worker/worker.ts";
import { Annotation, START, StateGraph } from "../../../../src/mod.ts";
import type { Logger } from "../../../../src/ports.ts";
import { systemPorts } from "../../../../src/ports.ts";
import type { Dialer, ToCoordinator } from "../../../../src/run/worker-protocol-types.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { encodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import { MemorySaver } from "../../../../src/storage/checkpoint/memory/memory-saver.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { erase } from "../../../../src/storage/savers.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { until } from "../../../support/wait.ts";

const secret = "kept in the EU";

async function setUp(stack: AsyncDisposableStack) {
  const store = new MemoryStore();
  const open = () => Object.assign(new MemorySaver({ store, region: "eu-west-1" }), { shared: true });
  const gate = Promise.withResolvers<void>();
  const ran: string[] = [];
  const plan = new StateGraph({ text: Annotation<string> })
    .addNode("answer", async ({ text }, ctx) => {
      ran.push(ctx.runId);
      await gate.promise;
      return { text: `${text}!` };
    })
    .addEdge(START, "answer")
    .plan({ name: "g" });
  // The lease is renewed once a second, so any coordinator sees the record unchanged for a full `takeoverMs`.
  const worker = new Worker({ graphs: [plan], saver: open(), ports: systemPorts, region: "eu-west-1", leaseMs: 3_000 });
  await worker.start();
  stack.defer(() => worker.drain(0));
  const addCoordinator = (region: string) => {
    const seen: ToCoordinator[] = [];
    const warnedRuns: unknown[] = [];
    const reads: string[] = [];
    const logger: Logger = {
      log(level, _message, fields) {
        if (level === "warn") warnedRuns.push(fields?.runId);
      },
    };
    const ports = { ...systemPorts, logger };
    const saver = open();
    const getRun = saver.getRun.bind(saver);
    saver.getRun = (runId, options) => {
      reads.push(runId);
      return getRun(runId, options);
    };
    const dialer: Dialer = {
      dial: () => ({
        describe: () => worker.endpoint.describe(),
        async *link(outbound, signal) {
          for await (const frame of worker.endpoint.link(outbound, signal)) {
            seen.push(frame);
            yield frame;
          }
        },
        execute: (run, signal) => worker.endpoint.execute(run, signal),
        close: async () => {},
      }),
    };
    const coordinator = new CoordinatorCore({ saver, dialer, workers: ["a"], region, ports, takeoverMs: 300 });
    stack.defer(() => coordinator.close());
    return { coordinator, seen, warnedRuns, reads };
  };
  const request = (runId: string) => ({
    runId,
    threadId: runId,
    graph: { name: plan.name, version: plan.version },
    kind: "input" as const,
    input: encodeValue({ text: secret }),
    maxSteps: 5,
    events: [],
    context: { caller: "Ada", correlationId: "for Ada", residency: { regions: ["eu-west-1"] } },
  });
  return { addCoordinator, request, gate, ran, store, worker };
}

const decoder = new TextDecoder("latin1");
const containsSecret = (frames: readonly ToCoordinator[]) =>
  frames.some((frame) => frame.type === "end" && frame.values && decoder.decode(frame.values).includes(secret));

test("only an in-region coordinator adopts an orphaned run", async () => {
  await using stack = new AsyncDisposableStack();
  const { addCoordinator, request, gate, ran, store } = await setUp(stack);
  const inside = addCoordinator("eu-west-1");
  const outside = addCoordinator("us-east-1");
  await outside.coordinator.connect();
  const lost = await inside.coordinator.start(request("r"));
  lost.end.catch(() => undefined);
  await until(() => ran.length === 1, { what: "the run to start its step" });
  await inside.coordinator.close();
  await until(() => outside.warnedRuns.includes("r"), { what: "the out-of-region coordinator to find the run" });
  const next = addCoordinator("eu-west-1");
  await next.coordinator.connect();
  const isAdopted = () => store.runs.get("r")?.state.coordinator === next.coordinator.id;
  await until(isAdopted, { what: "an in-region coordinator to adopt the run" });
  gate.resolve();
  await until(() => containsSecret(next.seen), { what: "the run to finish" });
  expect(containsSecret(outside.seen)).toBe(false);
  expect(outside.warnedRuns.filter((runId) => runId === "r")).toHaveLength(1);
});

test("a run's output and state can be read only in its allowed regions", async () => {
  await using stack = new AsyncDisposableStack();
  const { addCoordinator, request, gate } = await setUp(stack);
  gate.resolve();
  const inside = addCoordinator("eu-west-1");
  await (await inside.coordinator.start(request("r"))).end;
  expect((await new RunsService(inside.coordinator).wait("r")).output).toEqual({ text: `${secret}!` });
  const runs = new RunsService(addCoordinator("us-east-1").coordinator);
  const calls = [
    () => runs.wait("r"),
    () => runs.join("r").next(),
    () => runs.getState({ threadId: "r" }),
    () => runs.getHistory({ threadId: "r" }),
    () => runs.fork({ threadId: "r", newThreadId: "other" }),
  ];
  for (const call of calls)
    await expect(call()).rejects.toThrow(errorWith("ResidencyViolation", { filter: "residency" }, "us-east-1"));
  // The caller and correlation ID may contain personal data.
  for (const run of [await runs.get("r"), ...(await runs.list()).runs]) {
    expect(run).toMatchObject({ runId: "r", status: "succeeded" });
    expect(JSON.stringify(run)).not.toContain("Ada");
  }
});

test("a schedule that is due waits for a coordinator in its regions", async () => {
  await using stack = new AsyncDisposableStack();
  const { addCoordinator, gate, store } = await setUp(stack);
  gate.resolve();
  const serve = (region: string) => {
    const runs = new RunsService(addCoordinator(region).coordinator);
    stack.defer(() => runs.close());
    return runs;
  };
  const outside = serve("us-east-1");
  const run = { graph: "g", input: { text: secret }, context: { residency: { regions: ["eu"] } } };
  await outside.putSchedule({ scheduleId: "s", atMs: 1, run });
  expect(JSON.stringify(await outside.schedules())).not.toContain(secret);
  serve("eu-west-1").startBackgroundJobs();
  const ended = () => [...store.runs.values()].some(({ state }) => state.status === "succeeded");
  await until(ended, { what: "the scheduled run" });
  await until(async () => (await outside.schedules()).length === 0, { what: "the schedule to be removed" });
});

test("sends a run's webhook only from its allowed regions", async () => {
  await using stack = new AsyncDisposableStack();
  const { addCoordinator, request, gate } = await setUp(stack);
  gate.resolve();
  const secretKey = `whsec_${Buffer.from("0123456789abcdef0123456789abcdef").toString("base64")}`;
  const sentFrom: string[] = [];
  const serve = (region: string) => {
    const { coordinator, reads } = addCoordinator(region);
    const send = async () => {
      sentFrom.push(region);
      return new Response(null, { status: 204 });
    };
    const runs = new RunsService(coordinator, { webhooks: { secret: secretKey, hosts: ["localhost"], fetch: send } });
    stack.defer(() => runs.close());
    return { runs, coordinator, reads };
  };
  const first = serve("eu-west-1");
  const webhook = { runId: "r", url: "http://localhost/done", tries: 0, nextMs: Date.now() + 60_000 };
  const value = new TextEncoder().encode(JSON.stringify({ format: 1, value: webhook }));
  await first.coordinator.saver.putDocument({ key: "webhook/r", version: "1", expected: null, value });
  await (await first.coordinator.start(request("r"))).end;
  const outside = serve("us-east-1");
  outside.runs.startBackgroundJobs();
  await until(() => outside.reads.length >= 3, { what: "the out-of-region coordinator to poll the webhook" });
  first.runs.startBackgroundJobs();
  await until(() => sentFrom.length > 0, { what: "the webhook" });
  expect(sentFrom).toEqual(["eu-west-1"]);
});

test("a worker that finishes an erased run does not bring back its audit record", async () => {
  await using stack = new AsyncDisposableStack();
  const { addCoordinator, request, gate, ran, worker } = await setUp(stack);
  const { coordinator } = addCoordinator("eu-west-1");
  const { end } = await coordinator.start(request("r"));
  await until(() => ran.length === 1, { what: "the run to start its step" });
  await erase(coordinator.saver, { caller: "Ada" }, { cancel: true });
  gate.resolve();
  await end.catch(() => undefined);
  await worker.enforcer.auditWriter.flush();
  expect(await coordinator.saver.listDocuments({ prefix: "evidence/", limit: 1 })).toEqual([]);
});

test("an excluded coordinator fetches no input when it sweeps, lists or searches runs", async () => {
  await using stack = new AsyncDisposableStack();
  const { addCoordinator, request, gate, ran } = await setUp(stack);
  stack.defer(gate.resolve);
  const inside = addCoordinator("eu-west-1").coordinator;
  (await inside.start(request("r"))).end.catch(() => undefined);
  await inside.accept({ ...request("queued"), threadId: "r" });
  await until(() => ran.length === 1, { what: "the run to start its step" });
  await inside.close();

  const { coordinator, warnedRuns } = addCoordinator("us-east-1");
  const reads = [vi.spyOn(coordinator.saver, "listRuns"), vi.spyOn(coordinator.saver, "getRun")] as const;
  const runs = new RunsService(coordinator);
  stack.defer(() => runs.close());
  runs.startBackgroundJobs();
  await coordinator.connect();
  await until(() => warnedRuns.includes("r"), { what: "the recovery sweep to find the run" });
  expect((await runs.list()).runs).toHaveLength(2);
  expect((await runs.list({ threadId: "r" })).runs).toHaveLength(2);
  expect((await runs.api.searchRuns({})).runs).toEqual([]);
  expect((await runs.api.searchThreads({})).threads).toEqual([]);
  const records = await Promise.all(reads.flatMap(({ mock }) => mock.results.map(({ value }) => value)));
  expect(records.flat().filter((record) => record?.spec.input.length > 0)).toEqual([]);
});
