/** Input that is queued behind a durable wait, in virtual time. */

import { expect, test, vi } from "vitest";
import { Annotation, Command, MemorySaver, START, StateGraph } from "../../../src/mod.ts";
import { sleep } from "../../../src/ports.ts";
import type { SubmitRequest } from "../../../src/run/api/runs-api.ts";
import { restoreWakeUp } from "../../../src/scheduler/repair/restore-wake-up.ts";
import { RunsService } from "../../../src/server/runs-service/runs-service.ts";
import { encodeValue } from "../../../src/storage/checkpoint/codec/state-codec.ts";
import { ThreadHistory } from "../../../src/storage/retention/deletion/thread-history.ts";
import { maxHeldRuns } from "../../../src/storage/waits/held/held-run-queue.ts";
import { virtualPorts } from "../../../src/testing/mod.ts";
import { collect } from "../../support/collect.ts";
import { inApp } from "../../support/in-app.ts";
import { listChannel, TestCluster } from "./test-cluster.ts";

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
  const documents = (prefix: string) => cluster.world.open().listDocuments({ prefix, limit: 10 });
  await submit("nap");
  return { cluster, runs, request, submit, get, logAfter, documents, reports, reported: reported.promise };
}

test("queued runs keep their order through the waits ahead of them", async () => {
  const { submit, logAfter, documents } = await setup();
  for (const runId of ["b", "nap2", "c"]) await submit(runId);
  await logAfter(napMs + 1_500);
  // This one arrives while the first wake run is executing.
  await submit("d");
  expect(await logAfter(napMs + 10_000)).toEqual(["nap", "b", "nap2", "c", "d"]);
  expect(await documents("held/")).toEqual([]);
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
  const { cluster, submit, get, logAfter } = await setup();
  await submit("b");
  await cluster.until(() => cluster.world.store.runs.get("nap~wake1")?.state.status === "succeeded");
  // Encoded input is checked only under its claim.
  await submit("late", { whenBusy, encoded: { kind: "input", input: encodeValue({ name: "late" }, "input") } });
  expect(cluster.world.store.runs.has("b~wake1")).toBe(false);
  expect(await logAfter(5_000)).toEqual(log);
  expect((await get("late")).error?.code).toBe(code);
});

test.each(["an answer", "a fork", "a Command"])(
  "input does not overtake a held run after %s has ended the wait",
  async (how) => {
    const [ports, checkpointer] = [virtualPorts(), new MemorySaver()];
    const { graph } = (await inApp({ graph: builder.compile() }, checkpointer, ports)).graphs;
    const thread = { threadId: "t", onWait: "return" } as const;
    const invoke = (input: Parameters<typeof graph.invoke>[0], options = {}) =>
      ports.settle(graph.invoke(input, { ...thread, ...options }));
    await invoke({ name: "a" });
    const { checkpointId } = (await checkpointer.head("t"))!;
    await invoke({ name: "nap" });
    await ports.settle((await graph.start({ name: "b" }, { ...thread, ...hold }, [])).end);
    const [wait] = (await graph.getState(thread))!.tasks.flatMap(({ interrupts }) => interrupts);
    if (how === "an answer") await invoke(new Command({ resume: { [wait!.id]: "now" } }));
    else if (how === "a fork") await invoke(null, { checkpointId });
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
  },
);

test("the repair does not revive a cancelled held run whose deletion stopped halfway", async () => {
  const { cluster, runs, submit, logAfter, documents } = await setup();
  await submit("b");
  await cluster.until(() => cluster.world.store.runs.get("nap~wake1")?.state.status === "running");
  await cluster.settle(runs.cancel("b"));
  await logAfter(3_000);
  const [saver, ports] = [cluster.world.open(), virtualPorts()];
  const deleteRun = saver.deleteRun.bind(saver);
  vi.spyOn(saver, "deleteRun").mockImplementationOnce(deleteRun).mockRejectedValueOnce(new Error("crash"));
  const history = new ThreadHistory(saver, "t", ports);
  await expect(history.deleteRun("b", expect.unreachable)).rejects.toThrow("crash");

  await restoreWakeUp(saver, "b", ports);

  expect(await documents("held/")).toEqual([]);
  await history.deleteRun("b", expect.unreachable);
  expect([...cluster.world.store.runs.keys()]).toEqual(["nap", "nap~wake1"]);
});

test("a run that finds the queue full is refused, and the thread still wakes", async () => {
  const [ports, checkpointer] = [virtualPorts(), new MemorySaver()];
  const graph = builder.compile({ checkpointer, ports });
  const thread = { threadId: "t", ...hold };
  const start = async (name: string) => ports.settle((await graph.start({ name }, thread, [])).end);
  await start("nap");
  for (let count = 0; count < maxHeldRuns; count++) await start("held");
  const startMs = ports.clock.wallMs();

  await expect(start("extra")).rejects.toMatchObject({ code: "ResourceExhausted" });
  expect(ports.clock.wallMs() - startMs).toBeLessThan(1_000);
  await graph.signal(thread.threadId, "wake");
  await ports.advance(1_500);
  expect((await graph.getState({ threadId: "t" }))?.values.log).toEqual(["nap"]);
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
])("ending the wait by %s settles the held run and leaves no timer", async (how, log, status) => {
  const { cluster, runs, submit, get, logAfter, documents } = await setup();
  await submit("b");
  await logAfter(3_000);
  if (how === "cancel") await cluster.settle(runs.cancel("nap"));
  else if (how === "signal") await cluster.settle(runs.api.signal({ threadId: "t", name: "wake" }));
  else await submit("urgent", { whenBusy: "interrupt" });
  expect(await logAfter(4_000)).toEqual(log);
  expect((await get("b")).status).toBe(status);
  expect([await documents("timer/"), await documents("held/")]).toEqual([[], []]);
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
  await ports.settle((await ports.settle(graph.start({ name: "d" }, { ...thread, ...hold }, []))).end);
  await start();
  await ports.advance(2 * napMs);
  expect((await graph.getState(thread))?.values.log.slice(3)).toEqual(["nap3", "d"]);
});
