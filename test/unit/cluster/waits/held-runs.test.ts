/** Input that is queued behind a durable wait, in virtual time. */

import { expect, test } from "vitest";
import { Annotation, Command, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import type { SubmitRequest } from "../../../../src/run/api/runs-api.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { maxHeldRuns } from "../../../../src/storage/waits/paused-thread.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { collect } from "../../../support/collect.ts";
import { inApp } from "../../../support/in-app.ts";
import { listChannel, TestCluster } from "../test-cluster.ts";

const napMs = 10_000;
const hold = { whenBusy: "hold" } as const;
const builder = new StateGraph({ name: Annotation<string>(), log: listChannel() })
  .addNode("job", async ({ name }, ctx) => {
    await sleep(ctx.ports.timers, 1_000);
    if (name.startsWith("nap")) await ctx.waitForSignal("wake", { timeoutMs: napMs });
    return { log: [name] };
  })
  .addEdge(START, "job");

async function setup() {
  const cluster = new TestCluster(builder.plan({ name: "jobs" }));
  await cluster.addWorker("w0");
  const reports: string[] = [];
  const reported = Promise.withResolvers<void>();
  const fetch = async (_url: unknown, init?: RequestInit) => {
    reports.push(((await new Response(init?.body).json()) as { type: string }).type);
    reported.resolve();
    return new Response();
  };
  const webhooks = { secret: `whsec_${btoa("s".repeat(32))}`, hosts: ["127.0.0.1"], fetch };
  const runs = new RunsService(cluster.addCoordinator().coordinator, { webhooks });
  runs.startBackgroundJobs();
  const request = (name: string) => ({ graph: "jobs", threadId: "t", input: { name } });
  const submit = (runId: string, options: Partial<SubmitRequest> = {}) =>
    cluster.settle(runs.submit({ ...request(runId), runId, ...options }));
  const get = (runId: string) => cluster.settle(runs.get(runId));
  const logAfter = async (ms: number) => {
    await cluster.advance(ms);
    return ((await cluster.settle(runs.getState({ threadId: "t" }))).values as { log: string[] }).log;
  };
  await submit("nap");
  return { cluster, runs, request, submit, get, logAfter, reports, reported: reported.promise };
}

test("queued runs keep their order through the waits ahead of them", async () => {
  const { submit, logAfter } = await setup();
  for (const runId of ["b", "nap2", "c"]) await submit(runId);
  await logAfter(napMs + 1_500);
  // This one arrives while the first run, woken, is executing.
  await submit("d");
  expect(await logAfter(napMs + 10_000)).toEqual(["nap", "b", "nap2", "c", "d"]);
});

test("a held run looks queued, and reports its result under its own ID", async () => {
  const { cluster, runs, submit, get, reports, reported } = await setup();
  await submit("b", { webhook: "http://127.0.0.1/hook" });
  const observed = Promise.all([runs.wait("b"), collect(runs.join("b", { events: ["updates"] }))]);
  await cluster.advance(3_000);
  expect(await get("b")).toMatchObject({ status: "queued", waiting: { reason: "thread" } });
  expect(await submit("b")).toMatchObject({ status: "queued" });
  const [result, frames] = await cluster.settle(observed);
  const run = { runId: "b", status: "succeeded" };
  expect(result).toMatchObject({ run, output: { log: ["nap", "b"] } });
  expect(frames).toMatchObject([{ kind: "updates" }, { type: "end", run }]);
  expect(await get("b")).toMatchObject(run);
  await cluster.settle(reported);
  expect(reports).toEqual(["run.succeeded"]);
});

test("input for a waiting thread fails unless it asks to wait or comes from a schedule", async () => {
  const { cluster, runs, request, submit, logAfter } = await setup();
  await logAfter(2_000);
  await expect(submit("late")).rejects.toMatchObject({ code: "ThreadBusy" });
  await submit("patient", hold);
  await logAfter(1_000);
  await cluster.settle(runs.putSchedule({ scheduleId: "once", atMs: 1, run: request("tick") }));
  expect(await logAfter(napMs + 4_000)).toEqual(["nap", "patient", "tick"]);
});

test.each([
  ["enqueue", ["nap", "b", "late"], undefined],
  ["reject", ["nap", "b"], "ThreadBusy"],
] as const)("%s does not overtake a held run whose turn has come", async (whenBusy, log, code) => {
  const { cluster, submit, logAfter } = await setup();
  await submit("b");
  await cluster.until(() => cluster.world.store.runs.get("nap")?.state.status === "succeeded");
  const refusal = await submit("late", { whenBusy }).then(
    () => undefined,
    (error) => error.code,
  );
  expect([await logAfter(5_000), refusal]).toEqual([log, code]);
});

test.each(["an answer", "a Command"])("input does not overtake a held run after %s has ended the wait", async (how) => {
  const [ports, checkpointer] = [virtualPorts(), new MemorySaver()];
  const { graph } = (await inApp({ graph: builder.compile() }, checkpointer, ports)).graphs;
  const thread = { threadId: "t", onWait: "return" } as const;
  const invoke = (input: Parameters<typeof graph.invoke>[0], options = {}) =>
    ports.settle(graph.invoke(input, { ...thread, ...options }));
  await invoke({ name: "a" });
  const { checkpointId } = (await checkpointer.head("t"))!;
  await invoke({ name: "nap" });
  await ports.settle(graph.submit({ name: "b" }, { threadId: "t", ...hold }));
  // A fork cannot overtake it either.
  await expect(invoke(null, { checkpointId })).rejects.toMatchObject({ code: "ThreadBusy" });
  const [wait] = (await graph.getState(thread))!.tasks.flatMap(({ interrupts }) => interrupts);
  if (how === "an answer") await invoke(new Command({ resume: { [wait!.id]: "now" } }));
  else await invoke(new Command({ update: { name: "awake" } }));
  // The held run starts at once, so the input either finds the thread busy or follows it.
  const late = invoke({ name: "late" }, { whenBusy: "reject" });
  const code = await late.then(
    () => undefined,
    ({ code }) => code,
  );
  const expected = code === "ThreadBusy" ? ["b"] : ["b", "late"];
  await ports.advance(5_000);
  expect((await graph.getState(thread))?.values.log.slice(-expected.length)).toEqual(expected);
});

test("a fork of a waiting thread replaces the waiting run", async () => {
  const [ports, checkpointer] = [virtualPorts(), new MemorySaver()];
  const { graph } = (await inApp({ graph: builder.compile() }, checkpointer, ports)).graphs;
  const thread = { threadId: "t", onWait: "return" } as const;
  await ports.settle(graph.invoke({ name: "a" }, thread));
  const checkpointId = (await checkpointer.head("t"))!.checkpointId!;
  await ports.settle(graph.invoke({ name: "nap" }, { ...thread, runId: "nap" }));
  await ports.settle(graph.invoke({ name: "b" }, { ...thread, checkpointId }));
  await ports.advance(2 * napMs);
  expect((await graph.getState(thread))?.values.log).toEqual(["a", "b"]);
  expect((await checkpointer.getRun("nap"))?.state.status).toBe("cancelled");
});

test("held runs are outside queue.max, but one that finds its thread full is refused, and the thread still wakes", async () => {
  const [ports, checkpointer] = [virtualPorts(), new MemorySaver()];
  const { graph } = (await inApp({ graph: builder.compile() }, checkpointer, ports, { queue: { max: 10 } })).graphs;
  const thread = { threadId: "t", ...hold };
  const start = (name: string) => ports.settle(graph.submit({ name }, thread));
  await start("nap");
  await ports.advance(1_500);
  for (let count = 0; count < maxHeldRuns; count++) await start("held");
  const startMs = ports.clock.wallMs();

  await expect(start("extra")).rejects.toMatchObject({ code: "ResourceExhausted" });
  expect(ports.clock.wallMs() - startMs).toBeLessThan(1_000);
  await graph.signal(thread.threadId, "wake");
  await ports.advance(2_500);
  expect((await graph.getState({ threadId: "t" }))?.values.log).toEqual(["nap", "held"]);
});

test("a held run can be cancelled or time out without disturbing the others", async () => {
  const { cluster, runs, submit, get, logAfter } = await setup();
  await submit("b");
  await submit("c", { deadlineMs: 4_000 });
  await submit("d");
  await logAfter(3_000);
  await cluster.settle(runs.cancel("b"));
  await logAfter(3_000);
  expect([(await get("b")).status, (await get("c")).error?.code]).toEqual(["cancelled", "DeadlineExceeded"]);
  expect(await logAfter(napMs)).toEqual(["nap", "d"]);
});

test.each([
  ["cancel", ["b"], "succeeded"],
  ["signal", ["nap", "b"], "succeeded"],
  ["interrupt", ["urgent"], "cancelled"],
])("ending the wait by %s settles the held run", async (how, log, status) => {
  const { cluster, runs, submit, get, logAfter } = await setup();
  await submit("b");
  await logAfter(3_000);
  if (how === "cancel") await cluster.settle(runs.cancel("nap"));
  else if (how === "signal") await cluster.settle(runs.api.signal({ threadId: "t", name: "wake" }));
  else await submit("urgent", { whenBusy: "interrupt" });
  expect(await logAfter(4_000)).toEqual(log);
  expect((await get("b")).status).toBe(status);
});

test("in one process, queued calls resolve in order, and a restart finds the held runs", async () => {
  const ports = virtualPorts();
  const checkpointer = new MemorySaver();
  const start = async () => (await inApp({ graph: builder.compile() }, checkpointer, ports)).graphs.graph;
  const graph = await start();
  const thread = { threadId: "t" };
  const calls = ["nap", "nap2", "c"].map((name) => graph.invoke({ name }, { ...thread, onWait: "return" }));
  expect((await ports.settle(Promise.all(calls))).at(-1)?.log).toEqual(["nap", "nap2", "c"]);

  await ports.settle(graph.invoke({ name: "nap3" }, { ...thread, onWait: "return" }));
  await ports.settle(graph.submit({ name: "d" }, { ...thread, ...hold }));
  await start();
  await ports.advance(2 * napMs);
  expect((await graph.getState(thread))?.values.log.slice(3)).toEqual(["nap3", "d"]);
});
