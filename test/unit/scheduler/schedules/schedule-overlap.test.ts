/** Overlapping ticks and paused schedules, in virtual time. */
import { expect, test } from "vitest";
import { MemorySaver, type NodeRunContext, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import type { ScheduleRequest } from "../../../../src/run/api/runs-api.ts";
import { DocumentCollection } from "../../../../src/scheduler/documents/document-collection.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { InProcessCluster } from "../../../integration/features/in-process-cluster.ts";
import { invalidField } from "../../../support/error-matchers.ts";

/** The schedule ticks every ten seconds, and the virtual clock starts one second after a tick. */
const tickMs = 10_000;
const job: ScheduleRequest = { scheduleId: "job", cron: "*/10 * * * * *", run: { graph: "job", input: {} } };

type Fixture = {
  runs: RunsService;
  started: string[];
  pass(ticks: number): Promise<void>;
  stored: DocumentCollection<object>;
};

function withService(
  body: (ctx: NodeRunContext) => unknown,
  check: (fixture: Fixture) => Promise<void>,
): Promise<void> {
  const [ports, saver] = [virtualPorts(), new MemorySaver()];
  const started: string[] = [];
  const graph = workflow("job", async (_: unknown, ctx) => {
    await ctx.task("start", () => void started.push(ctx.threadId));
    await body(ctx);
  });
  const run = async () => {
    await using cluster = await InProcessCluster.start([graph.plan], { workers: 1, saver: () => saver, ports });
    const runs = new RunsService(cluster.coordinator);
    runs.startBackgroundJobs();
    const pass = (ticks: number) => sleep(ports.timers, ticks * tickMs);
    const stored = new DocumentCollection<object>(saver, ports, "schedule");
    await check({ runs, started, pass, stored }).finally(() => runs.close());
  };
  return ports.settle(run());
}

const works = (ctx: NodeRunContext) => ctx.task("work", () => sleep(ctx.ports.timers, 2.5 * tickMs));

test.each([
  ["allow", "runs", works, 5],
  ["skip", "runs", works, 2],
  ["skip", "sleeps", (ctx: NodeRunContext) => ctx.sleep(2.5 * tickMs), 2],
  ["skip", "waits for a signal", (ctx: NodeRunContext) => ctx.waitForSignal("go"), 1],
  ["skip", "fails", () => Promise.reject(new Error("no")), 5],
] as const)("with overlap %s, five ticks of a job that %s", (overlap, _name, body, expected) =>
  withService(body, async ({ runs, started, pass }) => {
    await runs.putSchedule({ ...job, overlap });
    await pass(5.4);
    expect(started).toHaveLength(expected);
  }),
);

test.each(["answered", "cancelled"])("skips ticks until an approval is %s, also after a change of times", (outcome) =>
  withService(
    (ctx) => ctx.interrupt("Pay?"),
    async ({ runs, started, pass }) => {
      await runs.putSchedule({ ...job, overlap: "skip" });
      await pass(1.4);
      await runs.putSchedule({ ...job, overlap: "skip", cron: "0,10,20,30,40,50 * * * * *" });
      await pass(2);
      expect(await runs.schedules()).toMatchObject([{ lastRunId: started[0], skippedMs: expect.any(Number) }]);
      await (outcome === "answered" ? runs.resume({ threadId: started[0]!, answer: true }) : runs.cancel(started[0]!));
      await pass(1);
      expect(started).toHaveLength(2);
      expect((await runs.schedules())[0]).not.toHaveProperty("skippedMs");
    },
  ),
);

test("finds the run of a tick that one coordinator started and another recorded as skipped", () =>
  withService(works, async ({ runs, started, pass, stored }) => {
    const { nextMs: dueMs } = await runs.putSchedule({ ...job, overlap: "skip" });
    await pass(1.4);
    const entry = (await stored.get("job"))!;
    await stored.put("job", { ...entry.value, lastRunId: undefined, skippedMs: dueMs }, entry);
    await pass(2);
    expect(started).toHaveLength(1);
  }));

test("a pause outlasts a new registration, and its ticks start no run", () =>
  withService(
    () => {},
    async ({ runs, started, pass }) => {
      await runs.putSchedule(job);
      await pass(1.4);
      await runs.pauseSchedule("job");
      expect(await runs.putSchedule(job)).toMatchObject({ isPaused: true });
      await pass(3);
      await runs.resumeSchedule("job");
      await runs.resumeSchedule("job");
      expect(started).toHaveLength(1);
      await pass(2);
      expect(started).toHaveLength(3);
      await expect(runs.pauseSchedule("other")).rejects.toMatchObject({ code: "NotFound" });
      await expect(runs.putSchedule({ ...job, overlap: "queue" as never })).rejects.toEqual(invalidField("overlap"));
    },
  ));
