import { expect, test } from "vitest";
import { workflow } from "../../../../src/mod.ts";
import { invalidField } from "../../../support/error-matchers.ts";
import { createDeployment } from "../job-apps.ts";

const hour = 3_600_000;

test.each([{}, { key: (team: string) => team }])(
  "ctx.scheduledAt is the tick's time after a late start, a sleep, an answer and a retry, but not in a child: %o",
  async (options) => {
    const { ports, start } = createDeployment();
    const seen: (number | undefined)[] = [];
    const child = workflow("child", (_: string, ctx) =>
      ctx.task("note", () => void seen.push(ctx.scheduledAt?.getTime())),
    );
    let isDown = true;
    const report = workflow({ name: "report", ...options }, async (team: string, ctx) => {
      const note = (name: string) => ctx.task(name, () => void seen.push(ctx.scheduledAt?.getTime()));
      await note("started");
      await ctx.sleep(60_000, { id: "wait" });
      await note("slept");
      await ctx.interrupt("Send it?", { id: "ask" });
      await note("answered");
      await ctx.task("send", () => (isDown ? Promise.reject(new Error("The service is down")) : undefined));
      await note("retried");
      await ctx.runChild(child, team);
    });
    const first = await start({ report, child });
    const schedule = { scheduleId: "daily", cron: "0 3 * * *", run: { graph: "report", input: "sales" } };
    const { nextMs } = await ports.settle(first.runs.putSchedule(schedule));
    await ports.settle(first.close());
    await ports.advance(nextMs - ports.clock.wallMs() + hour);
    const second = await start({ report, child });
    await ports.advance(120_000);
    const run = second.graphs.report.run(`daily@${new Date(nextMs).toISOString()}`);
    await ports.settle(run.answer((await ports.settle(run.get())).interrupts[0]!.id, true));
    await expect(ports.settle(run.result())).rejects.toThrow("The service is down");
    isDown = false;
    await ports.settle(run.retry());
    await ports.settle(run.result());
    expect(seen).toEqual([nextMs, nextMs, nextMs, nextMs, undefined]);
  },
);

test("a caller can give a run neither a tick's time by its ID, nor by its settings", async () => {
  const { ports, start } = createDeployment();
  const app = await start({ report: workflow("report", async (_: string, ctx) => ctx.scheduledAt ?? "none") });
  const run = await ports.settle(app.graphs.report.submit("sales", { runId: "daily@2027-01-29T02:00:00.000Z" }));
  expect(await ports.settle(run.result())).toBe("none");
  const forged = app.runs.submit({ graph: "report", input: "sales", settings: { scheduledAtMs: 1 } });
  await expect(ports.settle(forged)).rejects.toEqual(invalidField("settings.scheduledAtMs"));
});
