/** A child's end must make its parent due, whichever of that end and the parent's pause is stored first. */

import { expect, it } from "vitest";
import { workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { ChildLog } from "../../../../src/storage/waits/children/child-log.ts";
import { createDeployment } from "../job-apps.ts";

it.each(["before", "after"])("wakes a parent whose child ends just %s the commit that pauses it", async (order) => {
  const { start, ports, openStore } = createDeployment();
  const [store, finish] = [openStore(), Promise.withResolvers<string>()];
  const child = workflow("child", (_: 0, ctx) => ctx.task("work", () => finish.promise));
  const parent = workflow("parent", (_: 0, ctx) => ctx.runChild(child, 0));
  const { runs } = await start({ parent, child }, { store });
  let endedAtMs = 0;
  const endChild = async () => {
    finish.resolve("done");
    const log = await ChildLog.read(openStore(), { threadId: "p", runId: "p" }, ports);
    for (; !log.state.isSettled; await log.refresh()) await sleep(ports.timers, 10);
    await sleep(ports.timers, 100);
    endedAtMs = ports.clock.wallMs();
  };
  const commit = store.commit.bind(store);
  store.commit = async (commits) => {
    const pauses = commits.some(({ finish }) => finish?.pause);
    if (pauses && order === "before") await endChild();
    const results = await commit(commits);
    if (pauses && order === "after") await endChild();
    return results;
  };
  await runs.submit({ graph: "parent", runId: "p", input: 0 });
  const { output } = await ports.settle(runs.wait("p"));
  expect([output, endedAtMs > 0]).toEqual(["done", true]);
  // The log's timer would take five seconds.
  expect(ports.clock.wallMs() - endedAtMs).toBeLessThan(2_000);
});
