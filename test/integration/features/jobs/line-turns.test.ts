/** When a key or permit passes to the next run, and how many runs get it. */

import { expect, test, vi } from "vitest";
import { AgentmaticError, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { erase } from "../../../../src/storage/savers.ts";
import { createDeployment } from "../job-apps.ts";

const key = () => "k";

test.each([
  [{ key }, {}],
  [{ concurrency: 1 }, {}],
  [{ key }, { residency: "eu" }],
])("with %j, the next run waits for what successful children with %j leave running", async (options, childOptions) => {
  const { start, ports } = createDeployment("eu-west-1");
  const log: string[] = [];
  const leaf = workflow("leaf", ({ name, workMs }: { name: string; workMs: number }, ctx) =>
    ctx.task("work", () => sleep(ports.timers, workMs, ctx.signal).then(() => void log.push(name))),
  );
  const grandchild = workflow("grandchild", async (_: 0, ctx) => {
    await ctx.startChild(leaf, { name: "attached", workMs: 30_000 });
    await ctx.startChild(leaf, { name: "detached", workMs: 90_000 }, { detached: true });
  });
  const child = workflow("child", (_: 0, ctx) => ctx.runChild(grandchild, 0));
  const job = workflow({ name: "job", ...options }, async (id: string, ctx) => {
    await ctx.task("begin", () => void log.push(id));
    if (id === "1") await ctx.runChild(child, 0, childOptions);
  });
  const { graphs } = await start({ job, child, grandchild, leaf });
  for (const id of ["1", "2"]) await ports.settle(graphs.job.submit(id));
  await ports.advance(100_000);
  expect(log).toEqual(["1", "attached", "2", "detached"]);
});

async function deployJoining() {
  const { start, ports, openStore } = createDeployment();
  const started: string[] = [];
  // The child ignores its signal, and so keeps the key of a parent that has succeeded or been cancelled.
  const child = workflow("child", (_: 0, ctx) => ctx.task("work", () => sleep(ports.timers, 30_000)));
  const job = workflow({ name: "job", key, whenBusy: "join" }, async (id: string, ctx) => {
    await ctx.task("begin", () => void started.push(id));
    if (id === "succeeded") await ctx.startChild(child, 0);
    else if (id === "cancelled") await ctx.runChild(child, 0);
    else await ctx.waitForSignal("go");
  });
  const store = openStore();
  const [a, b] = [await start({ job, child }, { store }), await start({ job, child })];
  const joinAtOnce = async (id: string) => {
    const runs = await ports.settle(Promise.all([a, b, a, b, a].map(({ graphs }) => graphs.job.submit(id))));
    expect(new Set(runs.map((run) => run.id)).size).toBe(1);
    await ports.advance(100);
    return runs[0]!;
  };
  return { a, ports, store, started, joinAtOnce, restart: () => start({ job, child }) };
}

test.each(["succeeded", "cancelled"])("callers that join while a %s run holds the key start one run", async (how) => {
  const { ports, started, joinAtOnce } = await deployJoining();
  const holder = await joinAtOnce(how);
  if (how === "cancelled") void holder.cancel();
  await ports.advance(100);
  await ports.settle((await joinAtOnce("withdrawn")).cancel());
  await ports.settle((await joinAtOnce("next")).signal("go"));
  await ports.advance(60_000);
  expect(started).toEqual([how, "next"]);
});

test.each(["stored", "refused"])(
  "the key passes to a joining run that is %s only after the holder's end",
  async (fate) => {
    const { a, ports, store, started, joinAtOnce } = await deployJoining();
    await joinAtOnce("succeeded");
    await ports.advance(25_000);
    const admit = store.admit.bind(store);
    vi.spyOn(store, "admit").mockImplementationOnce(async (...args) => {
      await sleep(ports.timers, 8_000);
      if (fate === "refused") throw new AgentmaticError("Unavailable", "planned");
      return await admit(...args);
    });
    a.graphs.job.submit("slow").catch(() => undefined);
    await ports.advance(6_000);
    await ports.settle((await joinAtOnce("late")).signal("go"));
    await ports.advance(20_000);
    expect(started).toEqual(["succeeded", fate === "stored" ? "slow" : "late"]);
  },
);

test("a line forgets a joining run that is erased while it waits", async () => {
  const { a, ports, store, joinAtOnce, restart } = await deployJoining();
  await joinAtOnce("succeeded");
  await ports.settle(a.graphs.job.submit("next", { runId: "ada-export", user: "ada" }));
  const readHeads = async () =>
    (await store.listDocuments({ prefix: "line/", limit: 10 })).map(({ value }) => new TextDecoder().decode(value));
  expect(await readHeads()).toEqual([expect.stringContaining("ada-export")]);
  await ports.settle(erase(store, { user: "ada" }, { cancel: true, ports }));
  // In virtual time, only a replica that starts reads the reminders of others.
  await restart();
  await ports.advance(15_000);
  expect(await readHeads()).toEqual([expect.not.stringContaining("ada-export")]);
});
