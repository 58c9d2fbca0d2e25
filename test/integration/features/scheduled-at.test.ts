import { expect, test } from "vitest";
import { workflow } from "../../../src/mod.ts";
import { createDeployment } from "./job-apps.ts";

const hour = 3_600_000;

test("ctx.scheduledAt is the tick's time in a run that starts late and pauses, and is undefined in other runs", async () => {
  const { ports, start } = createDeployment();
  const seen: (number | undefined)[][] = [];
  const child = workflow("child", async (_: string, ctx) => ctx.scheduledAt?.getTime() ?? null);
  const report = workflow("report", async (_: string, ctx) => {
    const before = await ctx.task("before", () => ctx.scheduledAt?.getTime());
    await ctx.sleep(60_000, { id: "wait" });
    const ofChild = (await ctx.runChild(child, "sales")) ?? undefined;
    await ctx.task("after", () => void seen.push([before, ctx.scheduledAt?.getTime(), ofChild]));
  });
  const first = await start({ report, child });
  const schedule = { scheduleId: "daily", cron: "0 3 * * *", run: { graph: "report", input: "sales" } };
  const { nextMs } = await ports.settle(first.runs.putSchedule(schedule));
  await ports.settle(first.close());
  await ports.advance(nextMs - ports.clock.wallMs() + hour);
  const second = await start({ report, child });
  await ports.advance(120_000);
  for (const runId of ["ada@example.com", "odd@1-1T99Z"])
    await ports.settle(second.graphs.report.submit("sales", { runId }).then((run) => run.result()));
  expect(seen).toEqual([[nextMs, nextMs, undefined], Array(3).fill(undefined), Array(3).fill(undefined)]);
});
