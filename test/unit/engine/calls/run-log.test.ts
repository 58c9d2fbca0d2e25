import { expect, test } from "vitest";
import { Command, MemorySaver, workflow } from "../../../../src/mod.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { inApp } from "../../../support/in-app.ts";

test("logs each line once through every kind of pause, under the ID of the run's handle", async () => {
  const ports = virtualPorts();
  const child = workflow("child", (_: number, ctx) => ctx.sleep(7_000));
  const retryPolicy = { pause: true, initialInterval: 5_000, logWarning: false };
  const parent = workflow("talker", async (_: number, ctx) => {
    ctx.log.info("start", { order: 7, runId: "forged" });
    try {
      await ctx.sleep(1_000);
    } finally {
      ctx.log.info("finally");
    }
    await ctx.task({ name: "mail", retryPolicy }, () => {
      ctx.log.warn(`attempt ${ctx.retryAttempt}`);
      if (ctx.retryAttempt < 3) throw new Error("outage");
    });
    await Promise.all([100, 900].map((ms) => ctx.sleep(ms, { id: `${ms}` }).then(() => ctx.log.info(`after ${ms}`))));
    await ctx.task("bad", () => Promise.reject(new Error("no"))).catch((error) => ctx.log.error("caught", error));
    await ctx.runChild(child, 0);
    ctx.log.info("question");
    ctx.log.info(ctx.interrupt<string>("Go on?"));
    await ctx.sleep(1_000, { id: "last" });
    ctx.log.info("end");
  });
  const { talker } = (await inApp({ talker: parent, child }, undefined, ports)).graphs;
  await ports.settle(talker.invoke(0, { threadId: "t", runId: "r" }));
  await ports.settle(talker.invoke(new Command({ resume: "yes" }), { threadId: "t" }));
  const lines = ports.lines.filter(({ fields }) => fields?.taskId);
  expect(lines.map(({ message }) => message).join()).toBe(
    "start,finally,attempt 1,attempt 2,attempt 3,after 100,after 900,caught,question,yes,end",
  );
  expect(new Set(lines.map(({ fields }) => fields!.runId))).toEqual(new Set(["r"]));
  expect(lines[0]).toMatchObject({ level: "info", fields: { order: 7, graph: "talker", task: "talker" } });
  expect(lines[2]).toMatchObject({ level: "warn", fields: { task: "mail" } });
  expect(lines[7]).toMatchObject({ level: "error", fields: { error: "Error: no" } });
});

test("logs only the level and IDs under a residency rule", async () => {
  const ports = virtualPorts();
  const region = "eu-central-1";
  const options = { name: "greet", residency: "eu", region, checkpointer: new MemorySaver({ region }), ports };
  const greet = workflow(options, (name: string, ctx) => ctx.log.info(`hello ${name}`, { name }));
  await ports.settle(greet.invoke("private-word", { threadId: "t" }));
  expect(ports.lines).toContainEqual(
    expect.objectContaining({ level: "info", fields: expect.objectContaining({ graph: "greet" }) }),
  );
  expect(JSON.stringify(ports.lines)).not.toContain("private-word");
});
