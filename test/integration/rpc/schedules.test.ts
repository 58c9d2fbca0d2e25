/** Schedules through the served APIs: pollers, residency forms and visibility from other regions. */
import { expect, onTestFinished, test } from "vitest";
import { ClusterConfig, connectRuns, runsFetch, serveRuns } from "../../../adapters/cluster/mod.ts";
import { serveWorker } from "../../../adapters/node/mod.ts";
import { Annotation, MemorySaver, START, StateGraph } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import { DocumentCollection } from "../../../src/scheduler/documents/document-collection.ts";
import { until } from "../../support/wait.ts";

const eu = "eu-west-1";
const run = { graph: "echo", input: { text: "private" } };
const yearly = "0 0 1 1 *";

async function startCluster() {
  const executed: string[] = [];
  const graph = new StateGraph({ text: Annotation<string>() })
    .addNode("echo", (_state, { runId }) => void executed.push(runId))
    .addEdge(START, "echo")
    .compile({ name: "echo" });
  const store = new MemorySaver({ region: eu });
  const worker = await serveWorker({ listen: "127.0.0.1:0", graphs: [graph], store, region: eu });
  onTestFinished(() => worker.close());
  const coordinatorIn = (region: string) => {
    const config = new ClusterConfig({
      topology: "coordinator-worker",
      workers: [`127.0.0.1:${worker.address.port}`],
      region,
    });
    onTestFinished(() => config.close());
    return config.coordinator(store);
  };
  const coordinator = coordinatorIn(eu);
  const connectFrom = async (region: string) => {
    const server = await serveRuns({ listen: "127.0.0.1:0", coordinator });
    onTestFinished(() => server.close());
    const client = connectRuns(`127.0.0.1:${server.address.port}`, { region });
    onTestFinished(() => client.close());
    return client;
  };
  const put = (schedule: object) =>
    runsFetch(coordinator, { access: "open" })(
      new Request("http://runs/schedules/s", { method: "PUT", body: JSON.stringify(schedule) }),
    );
  const executions = (count: number) => until(() => executed.length === count, { what: `${count} runs` });
  const stored = new DocumentCollection<object>(store, systemPorts, "schedule");
  return { coordinator, coordinatorIn, connectFrom, put, store, stored, executed, executions };
}

test("overlap and pauses survive HTTP and RPC", async () => {
  const { put, connectFrom } = await startCluster();
  await put({ cron: yearly, overlap: "skip", run });
  const client = await connectFrom(eu);
  await client.pauseSchedule("s");
  expect(await client.schedules()).toMatchObject([{ overlap: "skip", isPaused: true }]);
  await client.resumeSchedule("s");
  expect(await client.putSchedule({ scheduleId: "s", cron: yearly, overlap: "skip", run })).toMatchObject({
    overlap: "skip",
  });
  expect((await client.schedules())[0]).not.toHaveProperty("isPaused");
});

test("runSchedule starts one run of a paused schedule, and redacts it for a caller outside its rule", async () => {
  const { put, connectFrom, executed, executions } = await startCluster();
  await put({ cron: yearly, run: { ...run, metadata: { about: "private" }, context: { residency: "eu" } } });
  const [inside, outside] = [await connectFrom(eu), await connectFrom("us-east-1")];
  await inside.pauseSchedule("s");
  const first = await inside.runSchedule("s");
  expect(first.metadata).toEqual({ about: "private" });
  expect((await inside.wait(first.runId)).output).toEqual(run.input);
  const second = await outside.runSchedule("s");
  expect(JSON.stringify(second)).not.toContain("private");
  await executions(2);
  expect(executed).toEqual([first.runId, second.runId]);
  expect(await inside.schedules()).toMatchObject([{ isPaused: true, lastRunId: second.runId }]);
  await put({ atMs: Date.now() + 3_600_000, run });
  await expect(inside.runSchedule("s")).rejects.toMatchObject({ code: "FailedPrecondition" });
  await expect(inside.runSchedule("none")).rejects.toMatchObject({ code: "NotFound" });
});

test("runsFetch runs stored schedules without any request", async () => {
  const { coordinator, stored, executed, executions } = await startCluster();
  await stored.put("s", { scheduleId: "s", atMs: 0, nextMs: 0, run }, null);
  runsFetch(coordinator, { access: "open" });
  await executions(1);
  expect(executed).toEqual(["s@1970-01-01T00:00:00.000Z"]);
});

test.each([["eu"], [["eu"]], [{ regions: ["eu"] }]])("residency %j binds runs and schedules", async (residency) => {
  const { coordinator, connectFrom, put, store, executed, executions } = await startCluster();
  const bound = { ...run, context: { residency } };
  const client = await connectFrom(eu);
  await put({ atMs: 0, run: bound });
  await client.putSchedule({ scheduleId: "rpc", atMs: 0, run: bound });
  await client.submit(bound);
  await coordinator.runs.submit(bound);
  await executions(4);
  for (const runId of executed) expect((await store.getRun(runId))?.spec.residency?.regions).toContain(eu);
});

test.each([[""], [[]], [7], [null], [{}], [[["eu"]]]])("residency %j is rejected", async (residency) => {
  const { put } = await startCluster();
  expect((await put({ cron: yearly, run: { ...run, context: { residency } } })).status).toBe(400);
});

test("schedules stored with unchecked rules are listed, and run if the rule is valid", async () => {
  const { connectFrom, stored, executions } = await startCluster();
  const seed = (scheduleId: string, when: object, residency: unknown) =>
    stored.put(
      scheduleId,
      { scheduleId, ...when, nextMs: Number.MAX_SAFE_INTEGER, run: { ...run, context: { residency } } },
      null,
    );
  await seed("a", { cron: yearly }, "eu");
  await seed("b", { cron: yearly }, 7);
  await seed("given-up", { atMs: 0, problem: "rejected" }, "eu");
  const [valid, invalid] = await (await connectFrom(eu)).schedules();
  expect(valid?.run.context?.residency).toEqual({ regions: ["eu"] });
  expect(invalid?.run).not.toHaveProperty("input");
  await executions(1);
});

test("a schedule's input is hidden from the US once its thread is bound to the EU", async () => {
  const { coordinator, coordinatorIn, connectFrom } = await startCluster();
  const { runs } = coordinator;
  const readers = [runs, await connectFrom("us-east-1"), coordinatorIn("us-east-1").runs];
  const inputs = () => Promise.all(readers.map(async (reader) => (await reader.schedules())[0]!.run.input));
  await runs.putSchedule({ scheduleId: "s", cron: yearly, run: { ...run, threadId: "t" } });
  expect(await inputs()).toEqual([run.input, run.input, run.input]);
  await runs.submit({ ...run, threadId: "t", context: { residency: "eu" } });
  expect(await inputs()).toEqual([run.input, undefined, undefined]);
});
