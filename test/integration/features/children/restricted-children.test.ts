/** What a child with a stricter residency rule hands to its parent stays under that rule. */
import { expect, test, vi } from "vitest";
import {
  type AgentmaticError,
  Command,
  entrypoint,
  isGraphInterrupt,
  MemorySaver,
  type NodeRunContext,
  workflow,
} from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { ThreadRuleStore } from "../../../../src/run/residency/thread-rule-store.ts";
import { CompiledGraph } from "../../../../src/sdk/state-graph/compiled-graph.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { exportPersonalData } from "../../../../src/storage/savers.ts";
import { collect } from "../../../support/collect.ts";
import { inApp } from "../../../support/in-app.ts";
import { until } from "../../../support/wait.ts";
import { InProcessCluster } from "../in-process-cluster.ts";
import { createDeployment } from "../job-apps.ts";

const region = "eu-west-1";
const secret = "EU-SECRET";
const inEu = { residency: "eu" };
const source = entrypoint("source", (how: string, ctx) => {
  if (how === "fail") throw new Error(secret);
  return how === "ask" ? ctx.interrupt<string>(secret) : secret;
});
const middle = entrypoint("middle", (_: unknown, ctx) => ctx.runChild(source, "return", inEu));
const ruleOf = (saver: MemorySaver) => new ThreadRuleStore(saver, systemPorts.ids).get("t");
const untilEnded = (saver: MemorySaver, runId: string) =>
  until(async () => Buffer.concat((await logOf(saver)).map(({ value }) => value)).includes(`"runId":"${runId}"`), {
    what: "the child's end in the log",
  });
const logOf = (saver: MemorySaver) => saver.listDocuments({ prefix: "child/", limit: 100 });

const parents: Record<string, (ctx: NodeRunContext, saver: MemorySaver) => Promise<unknown>> = {
  result: (ctx) => ctx.runChild(source, "return", inEu),
  error: (ctx) =>
    ctx
      .runChild(source, "fail", inEu)
      .catch((error: AgentmaticError) => (isGraphInterrupt(error) ? Promise.reject(error) : error.message)),
  question: (ctx) => ctx.runChild(source, "ask", inEu),
  "grandchild's result": (ctx) => ctx.runChild(middle, 0),
  "result that arrives while the parent executes": async (ctx, saver) => {
    const child = await ctx.startChild(source, "return", inEu);
    await untilEnded(saver, child.runId);
    return await ctx.waitForChild(child);
  },
  "detached result": async (ctx) =>
    ctx.waitForChild(await ctx.startChild(source, "return", { ...inEu, detached: true })),
  "result beside one of a still stricter child": async (ctx) =>
    (await ctx.runChild(source, "return", inEu)) + (await ctx.runChild(source, "again", { residency: region })),
};

async function deploy(run: (typeof parents)[string], parentZones: readonly string[]) {
  const store = new MemoryStore();
  const saver = new MemorySaver({ store, region });
  const receivers: unknown[] = [];
  const parent = entrypoint("parent", async (_: unknown, ctx) => {
    const received = await run(ctx, saver);
    receivers.push([ctx.config.zone, ctx.residency?.regions.includes(region)]);
    return received;
  });
  const pool = (zone: string) => ({
    graphs: [source, middle, ...(parentZones.includes(zone) ? [parent] : [])].map(({ plan }) => plan),
    region: `${zone}-west-1`,
    config: { zone },
  });
  const cluster = await InProcessCluster.start([], {
    workers: 2,
    worker: { region },
    perWorker: [pool("us"), pool("eu")],
    saver: () => new MemorySaver({ store, region }),
  });
  const graph = cluster.asClient(new CompiledGraph(parent.plan, { region }));
  const invoke = (input: unknown = {}): Promise<unknown> =>
    graph.invoke(input as never, { threadId: "t", user: "ada" });
  return { saver, receivers, invoke, [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose]() };
}

test.each(Object.keys(parents))("a parent adopts the rule before it reads a %s", async (name) => {
  await using app = await deploy(parents[name]!, ["us", "eu"]);
  expect(JSON.stringify(await app.invoke())).toContain(secret);
  expect((await ruleOf(app.saver))?.regions).toContain(region);
  if (name === "question") expect(await app.invoke(new Command({ resume: "yes" }))).toBe("yes");
  expect(app.receivers).toEqual([["eu", true]]);
  const segments = (await logOf(app.saver)).filter(({ key }) => !key.includes("payload"));
  expect(Buffer.concat(segments.map(({ value }) => value)).includes(secret)).toBe(false);
});

test("a parent in an app without workers adopts it too", async () => {
  const parent = entrypoint("parent", async (_: unknown, ctx) => [
    await ctx.runChild(source, "return", { residency: region }),
    ctx.residency,
  ]);
  const { graphs } = await inApp({ parent, source }, new MemorySaver({ region }), undefined, { region });
  expect(await graphs.parent.invoke({}, { threadId: "t" })).toEqual([secret, { regions: [region] }]);
});

test("a parent that never reads the result keeps its rule, and the result keeps the child's", async () => {
  await using app = await deploy(
    async (ctx, saver) => {
      await untilEnded(saver, (await ctx.startChild(source, "return", { ...inEu, detached: true })).runId);
    },
    ["us"],
  );
  await app.invoke();
  expect(await ruleOf(app.saver)).toBeUndefined();
  await expect(collect(exportPersonalData(app.saver, { user: "ada" }, { region: "us-west-1" }))).rejects.toMatchObject({
    code: "ResidencyViolation",
  });
});

// The child is tried for ten seconds, in case a deploy is under way.
test.each(["result"])("a parent with no worker inside the rule cannot ask for a %s", async (name) => {
  await using app = await deploy(parents[name]!, ["us"]);
  await expect(app.invoke()).rejects.toMatchObject({ code: "ResidencyViolation" });
  expect(await ruleOf(app.saver)).toBeUndefined();
});

test.each([true, false])("a graph with a rule starts from an unpinned parent (which waits: %s)", async (waits) => {
  const pinned = workflow({ name: "pinned", residency: "eu" }, (_: number, ctx) => ctx.residency !== undefined);
  const parent = workflow("parent", async (_: number, ctx) => {
    const child = await ctx.startChild(pinned, 0, { detached: !waits });
    if (waits) await ctx.waitForChild(child);
    return child.runId;
  });
  const saver = new MemorySaver({ region });
  const app = await inApp({ parent, pinned }, saver, undefined, { region });
  const childId = await app.graphs.parent.invoke(0, { threadId: "t" });
  await until(() => saver.getRun(childId), { what: "the child's run" });
  expect(await app.runs.wait(childId)).toMatchObject({ output: true });
  expect((await ruleOf(saver)) !== undefined).toBe(waits);
});

test.each(["us-west-1", ""])("startChild throws if the rule excludes a coordinator in %j", async (outside) => {
  const pinned = workflow({ name: "pinned", residency: "eu" }, () => secret);
  const parent = workflow("parent", (isDeclared: boolean, ctx) =>
    (isDeclared ? ctx.startChild(pinned, 0) : ctx.startChild(source, "return", inEu)).catch(
      ({ code, message }: AgentmaticError) => `${code}: ${message}`,
    ),
  );
  const app = await inApp({ parent, pinned, source }, new MemorySaver({ region }), undefined, { region: outside });
  for (const isDeclared of [true, false]) {
    const run = await app.graphs.parent.submit(isDeclared);
    expect(await run.result()).toMatch(/^ResidencyViolation: .*the coordinator is in/);
    expect(await app.runs.listChildren({ runId: run.id })).toMatchObject({ children: [] });
  }
});

test.each(["us"])(
  "with a worker only in the %s, a started child is a failed run, and its parent can catch that",
  async () => {
    await using app = await deploy(
      async (ctx) => {
        const child = await ctx.startChild(source, "return", inEu);
        return await ctx.waitForChild(child).catch(({ code }: AgentmaticError) => [code, child.runId]);
      },
      ["us"],
    );
    const [code, childId] = (await app.invoke()) as [string, string];
    expect(code).toBe("ResidencyViolation");
    expect(await app.saver.getRun(childId)).toMatchObject({ state: { status: "failed" } });
    expect(await ruleOf(app.saver)).toBeUndefined();
  },
);

test.each(["graph", "call"])(
  "a coordinator outside the %s's rule leaves a started child to one inside",
  async (how) => {
    const { ports, start, openStore, warnings } = createDeployment(region);
    const inside = workflow({ name: "inside", ...(how === "graph" && inEu) }, (text: string) => `${text} ${secret}`);
    const starter = workflow("starter", async (_: number, ctx) => {
      const child = await ctx.startChild(inside, secret, how === "call" ? inEu : {});
      return child.runId;
    });
    // The first coordinator stops before it has admitted the child.
    const first = openStore();
    const crashing = await start({ starter, inside }, { store: first });
    const getRun = first.getRun.bind(first);
    vi.spyOn(first, "getRun").mockImplementation((id, options) =>
      id.includes("~c") ? new Promise(() => undefined) : getRun(id, options),
    );
    const childId = await ports.settle(crashing.graphs.starter.invoke(0, { threadId: "t" }));
    await ports.settle(crashing.close({ drainMs: 0 }));
    await ports.advance(10_000);

    const store = openStore();
    const reads = [vi.spyOn(store, "getDocument"), vi.spyOn(store, "listDocuments")];
    await start({ starter, inside }, { store, region: "us-west-1" });
    await ports.advance(60_000);
    expect(await store.getRun(childId)).toBeUndefined();
    expect(warnings.filter((text) => text.startsWith("A started child"))).toEqual([
      expect.stringContaining("it waits"),
    ]);

    const eu = await start({ starter, inside });
    await ports.advance(1_000);
    expect(await ports.settle(eu.runs.wait(childId))).toMatchObject({ output: `${secret} ${secret}` });
    await ports.advance(60_000);
    const read = await Promise.all(reads.flatMap(({ mock }) => mock.results.map(({ value }) => value)));
    expect(Buffer.concat(read.flat().flatMap((document) => document?.value ?? [])).includes(secret)).toBe(false);
  },
);
