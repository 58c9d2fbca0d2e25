import { expect, test } from "vitest";
import type { Plan } from "../../../../src/engine/graph/execution-plan.ts";
import { graphStructure } from "../../../../src/engine/graph/graph-structure.ts";
import { Command, workflow } from "../../../../src/mod.ts";
import { obstacleToAutomaticMove, startPosition } from "../../../../src/run/versions/run-version-compatibility.ts";
import { InProcessCluster } from "../in-process-cluster.ts";

const config = { threadId: "t" };

test("a draining worker finishes a workflow's running task, and hands the next one off", async () => {
  const effects: string[] = [];
  const [started, mayFinish] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const order = workflow("order", async (_: unknown, ctx) => {
    const act = (name: string) => effects.push(`${name} in attempt ${ctx.attempt}`);
    try {
      await ctx.task("reserve", () => {
        act("reserve");
        started.resolve();
        return mayFinish.promise;
      });
      return await ctx.task("ship", act, "ship");
    } catch {
      return await ctx.task("release", act, "release");
    }
  });
  await using cluster = await InProcessCluster.start([order.plan]);
  const result = cluster.bind(order as never).invoke({}, config);
  await started.promise;
  const draining = cluster.workers.find(({ active }) => active === 1)!.drain(60_000);
  mayFinish.resolve();
  await Promise.all([result, draining]);
  expect(effects).toEqual(["reserve in attempt 1", "ship in attempt 2"]);
});

test("workers run a workflow's children, and relay their questions", async () => {
  const review = workflow("review", (item: string, ctx) => (item === "b" ? ctx.interrupt<string>("ok?") : item));
  const order = workflow("order", (items: string[], ctx) =>
    Promise.all(items.map((item) => ctx.runChild(review, item))),
  );
  await using cluster = await InProcessCluster.start([order.plan, review.plan], { worker: { slots: 1 }, workers: 1 });
  const graph = cluster.asClient(order as never);
  await graph.invoke(["a", "b", "c"] as never, config);
  expect(await graph.invoke(new Command({ resume: "yes" }), config)).toEqual(["a", "yes", "c"]);
});

function obstacle(from: { plan: Plan }, to: { plan: Plan }): string | undefined {
  const catalog = [from, to].map(({ plan }) => ({ ...graphStructure(plan), pinned: false }));
  const position = { ...startPosition, hasFinishedTasks: true };
  return obstacleToAutomaticMove({ catalog, from: from.plan.version, to: to.plan.version, position });
}

test("a workflow's run moves to its next version, unless the salt has changed", () => {
  const release = (options: object) => workflow({ name: "order", ...options }, () => 1);
  expect(obstacle(release({ version: "1" }), release({ version: "2" }))).toBeUndefined();
  expect(obstacle(release({}), release({ versionSalt: "new" }))).toContain("versionSalt");
});
