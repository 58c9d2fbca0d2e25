import { expect, test } from "vitest";
import { type CleanupHandler, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { createDeployment } from "../job-apps.ts";

const hour = 3_600_000;

/** A parent, its child and its grandchild, whose task ignores `ctx.signal` for three seconds. */
function setup(middleHasCleanup: boolean) {
  const deployment = createDeployment();
  const { ports } = deployment;
  const events: string[] = [];
  const note = async (event: string, delayMs: number) => {
    await sleep(ports.timers, delayMs);
    events.push(event);
  };
  const cleanup =
    (name: string, delayMs: number): CleanupHandler<string> =>
    (_input, _info, ctx) =>
      ctx.task("release", () => note(`${name} cleaned`, delayMs));
  const leaf = workflow({ name: "leaf", cleanup: cleanup("leaf", 2_000) }, async (_: string, ctx) => {
    for (let page = 0; ; page++) await ctx.task({ name: "write", id: `${page}` }, () => note("leaf wrote", 3_000));
  });
  const middle = workflow(
    { name: "middle", ...(middleHasCleanup && { cleanup: cleanup("middle", 1_000) }) },
    (how: string, ctx) => ctx.runChild(leaf, how),
  );
  const bystander = workflow("bystander", (_: string, ctx) => ctx.sleep(hour, { id: "nap" }));
  const parent = workflow({ name: "parent", cleanup: cleanup("parent", 0) }, async (how: string, ctx) => {
    if (how === "nothing") return;
    await ctx.startChild(bystander, how, { detached: true });
    const fail = () =>
      ctx.task("fail", () => sleep(ports.timers, 1_000).then(() => Promise.reject(new Error("declined"))));
    await Promise.all([ctx.runChild(middle, how), how === "fail" && fail()]);
  });
  const expected = ["leaf cleaned", ...(middleHasCleanup ? ["middle cleaned"] : []), "parent cleaned"];
  const afterLastWrite = () => events.slice(events.lastIndexOf("leaf wrote") + 1);
  return { ...deployment, graphs: { parent, middle, leaf, bystander }, events, expected, afterLastWrite };
}

test.each([
  { how: "cancel", afterMs: 1_000, middleHasCleanup: true },
  { how: "cancel", afterMs: 20_000, middleHasCleanup: true },
  { how: "cancel", afterMs: 20_000, middleHasCleanup: false },
  { how: "fail", afterMs: 500, middleHasCleanup: true },
])("a cleanup handler runs after its run's descendants have ended: %o", async ({ how, afterMs, middleHasCleanup }) => {
  const { ports, start, graphs, expected, afterLastWrite, warnings } = setup(middleHasCleanup);
  const app = await start(graphs, { slots: 2 });
  const run = await ports.settle(app.graphs.parent.submit(how));
  await ports.advance(afterMs);
  if (how === "cancel") await ports.settle(run.cancel());
  await ports.advance(60_000);
  expect(afterLastWrite()).toEqual(expected);
  expect(await ports.settle(run.get())).toMatchObject({ status: how === "fail" ? "failed" : "cancelled" });
  expect(warnings.filter((text) => text.includes("overlap"))).toEqual([]);
});

test("a replica that closes while a cleanup handler waits for children leaves the handler to another", async () => {
  const { ports, start, graphs, expected, afterLastWrite } = setup(true);
  const first = await start(graphs);
  const run = await ports.settle(first.graphs.parent.submit("fail"));
  await ports.advance(2_000);
  await ports.settle(first.close({ drainMs: 5_000 }));
  const second = await start(graphs);
  await ports.advance(120_000);
  expect(afterLastWrite()).toEqual(expected);
  expect(await ports.settle(second.graphs.parent.run(run.id).get())).toMatchObject({ status: "failed" });
});

test.each(["paused", "keyed", "queued"])(
  "a %s parent's cancellation stops a child that has the only slot",
  async (how) => {
    const { ports, start } = createDeployment();
    const events: string[] = [];
    const child = workflow("child", (_: 0, ctx) =>
      ctx.task("work", () => sleep(ports.timers, hour, ctx.signal).finally(() => events.push("child stopped"))),
    );
    const parent = workflow(
      { name: "parent", cleanup: () => events.push("parent cleaned"), ...(how === "keyed" && { key: () => "all" }) },
      async (_: 0, ctx) => {
        await ctx.startChild(child, 0);
        await ctx.waitForSignal("next");
      },
    );
    const app = await start({ parent, child }, { slots: 1 });
    const run = await ports.settle(app.graphs.parent.submit(0));
    await ports.advance(1_000);
    if (how === "queued") await ports.settle(run.signal("next"));
    await ports.advance(1_000);
    await ports.settle(run.cancel());
    await ports.advance(1_000);
    expect([(await run.get()).status, events]).toEqual(["cancelled", ["child stopped", "parent cleaned"]]);
  },
);
