/** Programs make tokens of a body's UUIDs, so no other value of the run, no copy and no export may reveal one. */
import { expect, test } from "vitest";
import { Command, MemorySaver, type WorkflowContext, workflow } from "../../../../src/mod.ts";
import { exportPersonalData } from "../../../../src/storage/savers.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { inApp } from "../../../support/in-app.ts";
import { hourMs, Site } from "../../../support/simulation/site.ts";

type Context = WorkflowContext<string>;

test("a task's success leads to other values than its earlier failure", async () => {
  const site = new Site();
  const drawn: unknown[] = [];
  const flow = workflow("flow", async (_: string, ctx) => {
    try {
      await ctx.task("create", () => drawn.length > 0 || Promise.reject(new Error("down")));
    } finally {
      drawn.push(crypto.randomUUID(), Math.random());
    }
  });
  await site.deploy({ flow });
  await site.submit("r");
  await site.act(site.run("r").retry());
  expect(new Set(drawn).size).toBe(4);
});

test.each<[string, (ctx: Context) => unknown]>([
  ["an answer", (ctx) => ctx.interrupt("ok?")],
  ["a question's timeout", (ctx) => ctx.interrupt("ok?", { timeoutMs: hourMs, onTimeout: "late" })],
  ["a sleep", (ctx) => ctx.sleep(hourMs)],
])("a copy and its source draw different values after %s, and the same before", async (name, wait) => {
  const ports = virtualPorts();
  const drawn = new Map<string, string[]>();
  const flow = workflow("flow", async (_: string, ctx) => {
    await ctx.task("look up", () => true);
    const before = crypto.randomUUID();
    await wait(ctx);
    drawn.set(ctx.threadId!, [before, crypto.randomUUID()]);
  });
  const { graphs, runs } = await inApp({ flow }, undefined, ports);
  await ports.settle(graphs.flow.submit("", { threadId: "source" }));
  await ports.advance(1_000);
  await ports.settle(runs.fork({ threadId: "source", newThreadId: "copy", keepProgress: true }));
  const answer = (threadId: string) => ports.settle(graphs.flow.invoke(new Command({ resume: true }), { threadId }));
  if (name === "an answer") for (const threadId of ["copy", "source"]) await answer(threadId);
  else await ports.settle(runs.resume({ threadId: "copy" }));
  await ports.advance(2 * hourMs);

  const [source, copy] = [drawn.get("source")!, drawn.get("copy")!];
  expect(copy[0]).toBe(source[0]);
  expect(copy[1]).not.toBe(source[1]);
});

test("a personal export has no salt and no seed", async () => {
  const [saver, ports] = [new MemorySaver(), virtualPorts()];
  const flow = workflow({ name: "flow", cleanup: () => undefined }, async (_: string, ctx) => {
    await ctx.task("look up", () => "found");
    ctx.interrupt("ok?");
    throw new Error("a bug");
  });
  const { graphs } = await inApp({ flow }, saver, ports);
  const options = { threadId: "t", user: "mia" };
  await ports.settle(graphs.flow.invoke("", options));
  await expect(ports.settle(graphs.flow.invoke(new Command({ resume: true }), options))).rejects.toThrow();

  const { checkpoint, writes } = (await saver.get("t", ""))!;
  const stored = [checkpoint.body, ...writes.map(({ data }) => data)]
    .map((data) => new TextDecoder().decode(data))
    .join();
  const secrets = [...stored.matchAll(/"(?:seed|bodySalt)":"([^"]+)"/g)].map(([, secret]) => secret!);
  let exported = "";
  for await (const record of exportPersonalData(saver, { user: "mia" })) exported += JSON.stringify(record);
  expect(secrets).toHaveLength(4);
  expect(exported).toContain("found");
  for (const secret of secrets) expect(exported).not.toContain(secret);
});
