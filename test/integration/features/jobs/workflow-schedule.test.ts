/** The `schedule` option of a workflow. */
import { describe, expect, it } from "vitest";
import { z } from "zod";
import { type JobOptions, MemorySaver, workflow } from "../../../../src/mod.ts";
import { warnAboutUnstartedSchedules } from "../../../../src/scheduler/schedules/workflow-schedules.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { createDeployment } from "../job-apps.ts";

const minuteMs = 60_000;
const everyMinute = { cron: "* * * * *" };

function deploy(region?: string) {
  const deployment = createDeployment(region);
  const ticks: unknown[] = [];
  const job = (name: string, schedule?: JobOptions<unknown>["schedule"]) =>
    workflow({ name, ...(schedule && { schedule: { input: name, ...schedule } }) }, (input: unknown, ctx) => {
      ticks.push(input);
      return ctx.residency?.regions;
    });
  /** Returns the inputs of the runs that start in that time. */
  const ticksIn = async (ms: number) => {
    await deployment.ports.advance(ms);
    return ticks.splice(0).sort();
  };
  return { ...deployment, job, ticksIn };
}

describe("a declared schedule", () => {
  it("starts one run per tick over two replicas, and none from a script or another app", async () => {
    const { start, job, ticksIn, warnings } = deploy();
    const graphs = { digest: job("digest", everyMinute) };
    await (await start(graphs, { background: false })).runs.schedules();
    await start({ other: job("other") });
    expect(await ticksIn(minuteMs)).toEqual([]);
    const [{ runs }] = [await start(graphs), await start(graphs)];
    expect(await ticksIn(2 * minuteMs)).toEqual(["digest", "digest"]);
    const [listed] = await runs.schedules();
    expect(Object.keys(listed!).sort()).toEqual(["cron", "isDeclared", "lastRunId", "nextMs", "run", "scheduleId"]);
    expect([listed!.scheduleId, warnings]).toEqual(["workflow.digest", []]);
  });

  it.each(["deploy", "reload"])("follows the code through a %s, and keeps a pause", async (change) => {
    const { start, job, ticksIn, openStore } = deploy();
    const names = ["kept", "changed", "removed", "deleted", "paused"];
    const options = change === "reload" ? { name: crypto.randomUUID(), store: openStore() } : {};
    const first = await start(Object.fromEntries(names.map((name) => [name, job(name, everyMinute)])), options);
    expect(await ticksIn(minuteMs)).toEqual(names.toSorted());
    await first.runs.pauseSchedule("workflow.paused");
    if (change === "deploy") await first.close();
    const { runs } = await start(
      {
        kept: job("kept", everyMinute),
        changed: job("changed", { cron: "0 3 29 2 *" }),
        removed: job("removed"),
        paused: job("paused", { cron: "1 * * * * *" }),
      },
      options,
    );
    expect(await ticksIn(minuteMs)).toEqual(["kept"]);
    const retired = (await runs.schedules()).filter(({ problem }) => problem).map(({ scheduleId }) => scheduleId);
    expect(retired).toEqual(["workflow.deleted", "workflow.removed"]);
    await runs.resumeSchedule("workflow.paused");
    expect(await ticksIn(minuteMs)).toEqual(["kept", "paused"]);
  });

  it("makes up for one missed tick, and is deleted once nothing has declared it for a week", async () => {
    const { start, job, ticksIn } = deploy();
    await (await start({ kept: job("kept", { cron: "0 7 * * *" }), gone: job("gone", everyMinute) })).close();
    await ticksIn(8 * 86_400_000);
    const { runs } = await start({ kept: job("kept", { cron: "0 7 * * *" }) });
    expect(await ticksIn(1_000)).toEqual(["kept"]);
    expect((await runs.schedules()).map(({ scheduleId }) => scheduleId)).toEqual(["workflow.kept"]);
  });

  it("keeps its pause when it is deleted, whether or not its app is running", async () => {
    const { start, job, ticksIn } = deploy();
    const graphs = { digest: job("digest", everyMinute) };
    const first = await start(graphs);
    await first.runs.pauseSchedule("workflow.digest");
    await first.runs.deleteSchedule("workflow.digest");
    expect(await first.runs.schedules()).toEqual([]);
    await expect(first.runs.resumeSchedule("workflow.digest")).rejects.toEqual(errorWith("NotFound"));
    expect(await ticksIn(2 * minuteMs)).toEqual([]);
    expect(await first.runs.schedules()).toMatchObject([{ isPaused: true, isDeclared: true }]);
    await first.runs.deleteSchedule("workflow.digest");
    await first.close();
    const { runs } = await start(graphs);
    expect(await ticksIn(2 * minuteMs)).toEqual([]);
    await runs.resumeSchedule("workflow.digest");
    expect(await ticksIn(minuteMs)).toEqual(["digest"]);
  });

  it("keeps its runs inside the app's residency rule", async () => {
    const { start, job, ticksIn } = deploy("eu-west-1");
    const { runs } = await start({ digest: job("digest", everyMinute) }, { residency: ["eu-west-1"] });
    await ticksIn(minuteMs);
    expect((await runs.wait((await runs.schedules())[0]!.lastRunId!)).output).toEqual(["eu-west-1"]);
  });

  it("is not displaced by a replica outside its workflow's residency rule", async () => {
    const { start, ticksIn, warnings } = deploy("eu-west-1");
    const inputs: string[] = [];
    const release = (input: string) => ({
      digest: workflow({ name: "digest", residency: "eu", schedule: { ...everyMinute, input } }, (given: string) => {
        inputs.push(given);
      }),
    });
    await start(release("old"));
    await start(release("new"), { region: "us-east-1" });
    await ticksIn(2 * minuteMs);
    expect([inputs, warnings]).toEqual([["old", "old"], [expect.stringContaining("leaves its schedule")]]);
  });

  it("has the ID of its store's zone", async () => {
    const { start, job, ticksIn } = deploy("eu-west-1");
    const store = new MemorySaver({ zone: "eu", region: "eu-west-1" });
    const { runs } = await start({ digest: job("digest", everyMinute) }, { store });
    expect(await ticksIn(minuteMs)).toEqual(["digest"]);
    expect((await runs.schedules())[0]!.scheduleId).toBe("eu::workflow.digest");
  });

  it("runs on demand, and applies overlap to that run in both directions", async () => {
    const { start, ports } = deploy();
    const schedule = { ...everyMinute, overlap: "skip" } as const;
    const { runs } = await start({
      sync: workflow({ name: "sync", schedule }, (_: unknown, ctx) => ctx.sleep(90_000)),
    });
    const { runId } = await runs.runSchedule("workflow.sync");
    await ports.advance(minuteMs);
    await expect(runs.runSchedule("workflow.sync")).rejects.toEqual(errorWith("FailedPrecondition"));
    expect(await runs.schedules()).toMatchObject([{ lastRunId: runId, skippedMs: expect.any(Number) }]);
  });

  it("is checked when it is defined, and when its app starts", async () => {
    const { start, job } = deploy();
    expect(() => job("a", { ...everyMinute, input: { at: new Date() } })).toThrow(invalidField("schedule.input.at"));
    expect(() => job("a", { ...everyMinute, ...{ timezone: "UTC" } })).toThrow(invalidField("schedule.timezone"));
    await expect(start({ a: job("a", { cron: "daily" }) })).rejects.toEqual(invalidField("schedule.cron"));
    const typed = workflow({ name: "typed", input: z.object({ id: z.string() }), schedule: everyMinute }, () => 1);
    await expect(start({ typed })).rejects.toEqual(invalidField("schedule.input.id"));
  });

  it("warns about another schedule of the same job, and in a worker while no app has stored it", async () => {
    const { start, job, warnings, openStore, ports } = deploy();
    const digest = job("digest", everyMinute);
    const logged: unknown[] = [];
    const logger = { log: (_level: string, _text: string, fields?: object) => void logged.push(fields) };
    const startWorker = () => warnAboutUnstartedSchedules([digest.plan], openStore(), { ...ports, logger });
    await startWorker();
    const old = await start({ digest: job("digest") });
    await old.runs.putSchedule({ scheduleId: "digest", ...everyMinute, run: { graph: "digest" } });
    await start({ digest });
    await startWorker();
    expect([logged, warnings]).toEqual([[{ graph: "digest" }], [expect.stringContaining("another cron schedule")]]);
  });
});
