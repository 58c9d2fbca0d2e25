// @isolate loads another release of the package
/** An app of the previous release shares its store with one of this checkout. `mixed-cluster.test.ts` has the workers. */
import { expect, test } from "vitest";
import { expectToFinish, startStepsApp, stepGraphs } from "../../integration/compatibility/finish-steps.ts";
import { region } from "../../integration/compatibility/sample-app.ts";
import { type AppApi, leaveStepsInFlight, loadAppApi } from "../../integration/compatibility/steps-in-flight.ts";
import { type RawStore, rawStores } from "../../integration/compatibility/store-dumps.ts";
import { root } from "../../support/imports.ts";
import { checkoutRelease, previousRelease } from "../../support/releases.ts";
import { createReplica } from "../../support/replica.ts";
import { sampled } from "../../support/seed.ts";
import { until } from "../../support/wait.ts";

const [current, released] = await Promise.all([loadAppApi(root), loadAppApi(checkoutRelease(previousRelease))]);

test.each(sampled(["postgres", "redis", "sqlite"]))(
  "the previous release accepts answers, but hands over every step that a killed app of this one left in %s",
  async (kind) => {
    await using cleanup = new AsyncDisposableStack();
    const recorded = await leaveStepsInFlight(current, await rawStores[kind]!(cleanup));
    const raw = await rawStores[kind]!(cleanup);
    await raw.restore(recorded.dump);

    const old = cleanup.use(await startStepsApp(released, raw, false));
    for (const [graph, ids] of Object.entries(recorded.questions)) await old.answerAll(graph, ids);
    const hasHandedOverAll = async () => {
      const queued = await old.store.listRuns({ statuses: ["queued"], limit: 100 });
      return queued.filter(({ state }) => state.history.at(-1)?.needs).length === stepGraphs.length;
    };
    await until(hasHandedOverAll, { what: "every run to be handed over", timeoutMs: 60_000 });

    const app = cleanup.use(await startStepsApp(current, raw, false));
    for (const graph of stepGraphs) await expectToFinish(app, graph, recorded);
    expect(old.effects).toEqual([]);
  },
);

test("the previous release finishes a step that it began, although this one has continued it", async () => {
  await using cleanup = new AsyncDisposableStack();
  const recorded = await leaveStepsInFlight(released, await rawStores.sqlite!(cleanup));
  const raw = await rawStores.sqlite!(cleanup);
  await raw.restore(recorded.dump);
  const graph = "entrypoint";
  const answerFirstQuestion = async () => {
    await using app = await startStepsApp(current, raw, false);
    await app.answerAll(graph, recorded.questions[graph]!);
    return (await app.runs.wait(graph)).interrupts.map(({ id }) => id);
  };
  const questions = await answerFirstQuestion();

  const old = cleanup.use(await startStepsApp(released, raw, false));
  await old.answerAll(graph, questions);

  expect((await old.runs.wait(graph)).run.status).toBe("succeeded");
  expect(old.effects.filter((effect) => effect.graph === graph)).toEqual([]);
});

test("the previous release hands over its own step once this one has started a task with one attempt in it", async () => {
  await using cleanup = new AsyncDisposableStack();
  const [raw, copy] = [await rawStores.sqlite!(cleanup), await rawStores.sqlite!(cleanup)];
  const published: string[] = [];
  const start = async (api: AppApi, { open }: RawStore) => {
    const post = api.workflow("post", async (_: string, ctx) => {
      await ctx.waitForSignal("go");
      const publish = () => new Promise(() => published.push(api === current ? "current" : "previous"));
      return await ctx.task({ name: "publish", retry: { maxAttempts: 1 } }, publish).catch(() => "unknown");
    });
    const store = cleanup.adopt(open(api), (opened) => opened.close());
    const app = createReplica(
      { graphs: { post }, store, region, takeoverMs: 900, logger: { log() {} } },
      api.createApp,
    );
    cleanup.defer(() => app.close({ drainMs: 0 }));
    await app.start();
    return app;
  };
  const first = await start(released, raw);
  await first.graphs.post.submit("", { runId: "r" });
  await until(async () => (await first.runs.get("r")).status === "interrupted", { what: "the pause" });
  await first.close();
  await (await start(current, raw)).graphs.post.run("r").signal("go");
  await until(() => published.length > 0, { what: "the task to start" });
  await copy.restore(await raw.dump());

  const old = await start(released, copy);
  await until(async () => (await old.runs.get("r")).waiting?.message.includes("agentmatic-0.8"), {
    what: "the hand-over",
  });
  expect(await (await start(current, copy)).graphs.post.run("r").result()).toBe("unknown");
  expect(published).toEqual(["current"]);
});
