// @isolate the async context of `install()` must be absent
import { afterEach, expect, test, vi } from "vitest";
import {
  Agent,
  Annotation,
  MemorySaver,
  type NodeContext,
  START,
  StateGraph,
  type StateGraphCompileOptions,
} from "../../../../src/mod.ts";
import { outsideRun } from "../../../../src/run/residency/ambient-run.ts";
import { longTermStore } from "../../../../src/storage/long-term-store/store-for-saver.ts";
import { scriptedModel } from "../../../../src/testing/mod.ts";
import { collect } from "../../../support/collect.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";

const region = "eu-west-1";
const violation = errorWith("ResidencyViolation");

function graphOf(work: (ctx: NodeContext) => unknown, options: StateGraphCompileOptions = {}, node = {}) {
  return new StateGraph({ result: Annotation<unknown>() })
    .addNode("work", async (_, ctx) => ({ result: (await work(ctx)) ?? null }), node)
    .addEdge(START, "work")
    .compile({ name: "g", ...options });
}

afterEach(() => {
  vi.unstubAllEnvs();
  vi.restoreAllMocks();
});

test.each([
  ["invoke", (agent: Agent) => agent.invoke("secret")],
  ["stream", (agent: Agent) => collect(agent.stream("secret", { threadId: "own" }))],
  ["a graph in between", (agent: Agent) => graphOf(() => agent.invoke("secret")).invoke({})],
])("an agent called through %s inherits the rule and the region", async (_, call) => {
  const model = scriptedModel(() => "ok");
  const run = (modelRegion: string) =>
    graphOf(() => call(Agent.builder("a").llm(model, { region: modelRegion }).build()), {
      region,
      residency: "eu",
    }).invoke({});
  await expect(run("us-east-1")).rejects.toThrow(errorWith("ResidencyViolation", {}, "us-east-1"));
  expect(model.calls).toHaveLength(0);
  await run(region);
  expect(model.calls).toHaveLength(1);
});

test("a nested call with a threadId is an independent run, and the rule reaches nothing else", async () => {
  const child = graphOf(({ ns, runId, residency }) => ({ ns, runId, isRuled: residency !== undefined }));
  const call = async () => (await child.invoke({}, { threadId: "own", runId: "child" })).result;
  const parent = graphOf(async () => [await call(), await outsideRun(call)], { region, residency: "eu" });
  const [{ result }, beside] = await Promise.all([parent.invoke({}), call()]);
  expect(result).toMatchObject([{ ns: "", runId: "child", isRuled: true }, { isRuled: false }]);
  expect(beside).toMatchObject({ isRuled: false });
});

test.each([
  [{ caller: "acme", user: "ilse" }, {}, { caller: "acme", tenant: "acme", user: "ilse" }],
  [{ caller: "acme" }, {}, { caller: "acme", tenant: "acme" }],
  [{ user: "ilse" }, {}, { user: "ilse" }],
  [{ tenant: "acme", user: "ilse" }, { caller: "billing" }, { caller: "billing", tenant: "acme", user: "ilse" }],
  [{ tenant: "acme", user: "ilse" }, { tenant: "birch" }, { tenant: "birch" }],
])("a run of %j that starts one with %j passes on its rule and owner", async (owner, stated, expected) => {
  const checkpointer = new MemorySaver({ region });
  const child = graphOf(({ store }) => store.put(["notes"], "n", {}), { checkpointer });
  await child.invoke({}, { threadId: "before the region is known", tenant: "other" });
  const middle = graphOf(() => child.invoke({}, { threadId: "c", runId: "child", ...stated }));
  await graphOf(() => middle.invoke({}), { checkpointer, region }).invoke(
    {},
    { threadId: "acme/t", residency: "eu", ...owner },
  );
  const { caller, user, tenant, residency } = (await checkpointer.getRun("child"))!.spec;
  expect({ caller, user, tenant }).toEqual(expected);
  expect(residency?.regions).toContain("eu");
  expect(await longTermStore(checkpointer, { region, tenant, user }).search(["notes"])).toHaveLength(1);
});

test("a nested graph without a checkpointer caches results per tenant", async () => {
  let computed = 0;
  const child = graphOf(() => ++computed, {}, { cachePolicy: {} });
  const parent = graphOf(() => child.invoke({}), { checkpointer: new MemorySaver() });
  for (const tenant of ["acme", "birch", "acme"]) await parent.invoke({}, { threadId: tenant, tenant });
  expect(computed).toBe(2);
});

test("an agent takes its region, zones and rule from the builder or the environment", async () => {
  const builder = (modelRegion = region) =>
    Agent.builder("a").llm(
      scriptedModel(() => "ok"),
      { region: modelRegion },
    );
  await expect(builder().residency("eu").build().invoke("hi")).rejects.toThrow(violation);
  expect((await builder().residency("eu").region(region).build().invoke("hi")).text).toBe("ok");
  expect(() => builder().residency([])).toThrow(invalidField("residency"));
  expect(() => builder().region("")).toThrow(invalidField("region"));
  vi.stubEnv("AGENTMATIC_REGION", "basement\n");
  vi.stubEnv("AGENTMATIC_ZONES", `home=basement,${region}`);
  vi.stubEnv("AGENTMATIC_RESIDENCY", "home");
  expect((await builder().build().invoke("hi")).text).toBe("ok");
  await expect(builder("us-east-1").build().invoke("hi")).rejects.toThrow(violation);
});

test.each(["eu", "home"])("memories and threads survive a new region in zone %s", async (zone) => {
  const checkpointer = new MemorySaver({ region });
  const grown = [region, "basement"];
  const run = async (regions: string[], threadId: string, work: (ctx: NodeContext) => unknown, residency = [zone]) =>
    (await graphOf(work, { region, checkpointer, zones: { [zone]: regions } }).invoke({}, { threadId, residency }))
      .result;
  const put = ({ store }: NodeContext) => store.put(["ilse"], "diet", {});
  const count = async ({ store }: NodeContext) => (await store.search(["ilse"])).length;
  await run([region], "old", put);
  expect(
    await longTermStore(checkpointer, { region: "basement", zones: { [zone]: grown } }).search(["ilse"]),
  ).toHaveLength(1);
  await run(grown, "new", put);
  expect([await run(grown, "old", count), await run(grown, "new", count)]).toEqual([1, 1]);
  expect(await run(grown, "wider", count, [zone, "us"])).toBe(0);
});

test.each(["eu-frankfurt-2", "eu-madrid-2"])("%s is in the built-in zone eu only", async (oracle) => {
  const options = { region: oracle, residency: "eu", checkpointer: new MemorySaver({ region: oracle }) };
  const graph = graphOf(({ residency }) => residency?.regions, options);
  await graph.invoke({}, { threadId: "t" });
  expect(await graph.invoke({}, { threadId: "t", residency: oracle })).toEqual({ result: [oracle] });
  expect(await graph.invoke({}, { threadId: "t" })).toEqual({ result: [oracle] });
  await expect(graphOf(() => 1, { ...options, zones: { eu: [region] } }).invoke({}, { threadId: "u" })).rejects.toThrow(
    violation,
  );
});
