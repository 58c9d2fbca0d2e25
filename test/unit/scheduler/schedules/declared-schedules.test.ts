/** Processes that declare different schedules for one workflow, as during a deploy. Closing one writes nothing, like a kill. */
import { readFileSync } from "node:fs";
import { expect, onTestFinished, test } from "vitest";
import { AgentmaticError, MemorySaver } from "../../../../src/mod.ts";
import { timeOfScheduledRun } from "../../../../src/run/api/normalize-scheduled-run.ts";
import type { ScheduleView, SubmitRequest } from "../../../../src/run/api/runs-api.ts";
import { hashJson } from "../../../../src/run/request/metadata.ts";
import { DocumentCollection } from "../../../../src/scheduler/documents/document-collection.ts";
import { loadCroner } from "../../../../src/scheduler/schedules/next-tick.ts";
import { Schedules } from "../../../../src/scheduler/schedules/schedules.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { overrideMethods } from "../../../../src/util/override-methods.ts";

const scheduleId = "workflow.job";
const requestOf = (input: string, cron: string) => ({ cron, scheduleId, run: { graph: "job", input } });

/** All times are seconds after a full hour. */
async function deploy() {
  await loadCroner();
  const ports = virtualPorts({ startAt: "2023-11-14T23:00:00Z" });
  const startMs = ports.clock.wallMs();
  const inputs = new Map<string, unknown>();
  const documents = overrideMethods<Saver>(new MemorySaver(), {
    getRun: async (runId: string) => (inputs.has(runId) ? ({ spec: { runId } } as never) : undefined),
  });
  async function submit({ runId, input }: SubmitRequest) {
    if ((inputs.get(runId!) ?? input) !== input)
      throw new AgentmaticError("AlreadyExists", "The run has another input.");
    return inputs.set(runId!, input) as never;
  }
  return {
    startMs,
    collection: new DocumentCollection<ScheduleView>(documents, ports, "schedule"),
    async start(input: string, cron: string) {
      const schedules = new Schedules({ documents, ports, runs: { submit } });
      onTestFinished(() => schedules.close());
      await schedules.declare([requestOf(input, cron)]);
      schedules.start();
      return schedules;
    },
    advanceTo: (seconds: number) => ports.advance(startMs + seconds * 1_000 - ports.clock.wallMs()),
    runs: () => [...inputs].map(([runId, input]) => `${(timeOfScheduledRun(runId) - startMs) / 1_000} ${input}`),
  };
}

test.each([
  ["the same times", "1 * * * *"],
  ["other times", "2 * * * *"],
])("a canary with %s that stops just before a tick does not take it along", async (_, cron) => {
  const { start, advanceTo, runs } = await deploy();
  await start("old", "1 * * * *");
  const canary = await start("new", cron);
  await advanceTo(55);
  await canary.close();
  await advanceTo(61);
  expect(runs()).toEqual(["60 old"]);
  await advanceTo(300);
  expect(runs()).toEqual(["60 old"]);
});

test("two live declarations get each of their ticks once, and the old one's end with its last process", async () => {
  const { start, advanceTo, runs } = await deploy();
  const old = [await start("old", "*/3 * * * * *"), await start("old", "*/3 * * * * *")];
  const current = await start("new", "*/2 * * * * *");
  await advanceTo(9.9);
  await Promise.all(old.map((schedules) => schedules.close()));
  await advanceTo(15.9);
  expect(runs()).toEqual(["2 new", "3 old", "4 new", "6 new", "8 new", "9 old", "10 new", "12 new", "14 new"]);
  expect((await current.list())[0]).not.toHaveProperty("problem");
});

test("a shared tick gets the input of the process that started last", async () => {
  const { start, advanceTo, runs } = await deploy();
  await start("old", "* * * * *");
  await start("new", "* * * * *");
  await advanceTo(130);
  expect(runs()).toEqual(["60 new", "120 new"]);
});

test.each([
  { name: "makes up for the tick that no process saw", rollbackAt: 90, expected: ["60 old"] },
  { name: "starts nothing if a later tick has run", rollbackAt: 150, expected: ["120 new"] },
  { name: "starts nothing for a tick in a pause", rollbackAt: 90, pauses: true, expected: [] },
])("a rollback $name", async ({ rollbackAt, pauses, expected }) => {
  const { start, advanceTo, runs } = await deploy();
  await (await start("old", "1 * * * *")).close();
  const current = await start("new", "2 * * * *");
  if (pauses) await current.pause(scheduleId);
  await advanceTo(rollbackAt);
  await current.resume(scheduleId);
  await current.close();
  await start("old", "1 * * * *");
  await advanceTo(300);
  expect(runs()).toEqual(expected);
});

test("a pause holds for every declaration, and a deleted schedule returns without losing a tick", async () => {
  const { start, advanceTo, runs } = await deploy();
  const old = await start("old", "* * * * *");
  const current = await start("new", "30 * * * * *");
  await old.pause(scheduleId);
  await advanceTo(70);
  await current.resume(scheduleId);
  await advanceTo(119);
  await current.remove(scheduleId);
  await advanceTo(155);
  expect(runs()).toEqual(["90 new", "120 old", "150 new"]);
});

test("a schedule of release 0.6 keeps its missed tick, and that release can displace it without losing one", async () => {
  const { start, advanceTo, runs, collection, startMs } = await deploy();
  const storeAsRelease06 = async (input: string, cron: string, nextMs: number) => {
    const request = requestOf(input, cron);
    const declared = { hash: hashJson(request, 24), atMs: startMs + 50_000 };
    await collection.put(scheduleId, { ...request, declared, nextMs }, (await collection.get(scheduleId)) ?? null);
  };
  await storeAsRelease06("new", "* * * * *", startMs);
  await start("new", "* * * * *");
  await advanceTo(50);
  await storeAsRelease06("old", "5 * * * *", startMs + 300_000);
  await advanceTo(61);
  expect(runs()).toEqual(["0 new", "60 new"]);
});

test("a key that release 0.8 has stored with a schedule still names its run", async () => {
  const { start, advanceTo, runs, collection } = await deploy();
  const stored = JSON.parse(readFileSync(new URL("../../../fixtures/jobs/manual-runs.json", import.meta.url), "utf8"));
  await collection.put(scheduleId, stored, null);
  await advanceTo(30);
  await (await start("old", "1 * * * *")).runNow(scheduleId, "a", undefined);
  expect(runs()).toEqual(["5 old"]);
});

test("the replaced times and the deleted pause that release 0.7 has stored still apply", async () => {
  const { start, advanceTo, runs, collection } = await deploy();
  const fixture = new URL("../../../fixtures/jobs/declared-schedules.json", import.meta.url);
  for (const stored of JSON.parse(readFileSync(fixture, "utf8"))) await collection.put(stored.scheduleId, stored, null);
  await advanceTo(90);
  const schedules = await start("old", "1 * * * *");
  await advanceTo(91);
  expect([runs(), (await schedules.list()).length]).toEqual([["60 old"], 1]);
  await schedules.declare([{ ...requestOf("old", "* * * * *"), scheduleId: "workflow.deleted" }]);
  expect(await schedules.list({ scheduleId: "workflow.deleted" })).toMatchObject([{ isPaused: true }]);
});
