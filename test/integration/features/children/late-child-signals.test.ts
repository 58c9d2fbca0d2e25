import { expect, test } from "vitest";
import { workflow } from "../../../../src/mod.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { inApp } from "../../../support/in-app.ts";

test.each(["before", "after"])(
  "a child lists a signal that is sent %s its end, and that it never takes",
  async (when) => {
    const ports = virtualPorts();
    const child = workflow("child", () => "done");
    const parent = workflow("parent", async (_: string, ctx) => {
      const handle = await ctx.startChild(child, "");
      if (when === "after") await ctx.waitForChild(handle);
      await ctx.signalChild(handle, "refund", 7);
      await ctx.sleep(5_000);
      return handle.runId;
    });
    const app = await inApp({ parent, child }, undefined, ports);
    const runId = await ports.settle(app.graphs.parent.invoke("", { threadId: "t" }));
    expect((await ports.settle(app.runs.get(runId))).unhandledSignals).toMatchObject([{ name: "refund", count: 1 }]);
  },
);
