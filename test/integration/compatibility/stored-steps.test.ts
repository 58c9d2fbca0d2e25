// @tier both
/** Steps that the positional replay of release 0.6 began must end without repeating a finished call. */
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { root } from "../../support/imports.ts";
import { integrationOnly } from "../../support/tier.ts";
import { readFixture } from "./checkout.ts";
import { region } from "./sample-app.ts";
import { createStepGraphs, type Effect, killedGraphs, loadAppApi, type StepsInFlight } from "./steps-in-flight.ts";
import { type Dump, rawStores } from "./store-dumps.ts";

const api = await loadAppApi(root);
const drafts = [
  ["draft a", false],
  ["draft b", true],
];
/** The effects are those that remained after the recording. */
const outcomes: Record<string, { output: unknown; effects: string[] }> = {
  interrupt: { output: { result: ["pay a", true, "pay b"] }, effects: ["pay b"] },
  entrypoint: {
    output: [
      ["hold a", true],
      ["hold b", true],
    ],
    effects: ["hold b"],
  },
  sleep: { output: ["try", "bill"], effects: ["bill"] },
  subgraph: { output: { result: [...drafts, "file"] }, effects: ["file"] },
  child: { output: [drafts, "ship"], effects: ["ship"] },
  agent: { output: { messages: { length: 5 } }, effects: ["refund"] },
  fanOut: { output: ["quote", "charge a", "charge b", "charge c"], effects: ["charge b"] },
  firstTask: { output: { result: "charge b" }, effects: ["charge b"] },
  killedSubgraph: { output: { result: ["charge a", "charge b"] }, effects: ["charge b"] },
};

describe.each(["sqlite", ...integrationOnly(["postgres", "redis"])])("steps that 0.6 left in %s", (name) => {
  const fixture = JSON.parse(readFixture("0.6.0", `steps-${name}.json.gz`)) as StepsInFlight & { dump: Dump };
  const cleanup = new AsyncDisposableStack();
  const effects: Effect[] = [];
  const effectsOf = (all: readonly Effect[], graph: string) => all.filter((effect) => effect.graph === graph);
  let app: ReturnType<typeof api.createApp>;

  beforeAll(async () => {
    const raw = await rawStores[name]!(cleanup);
    await raw.restore(fixture.dump);
    const store = cleanup.adopt(raw.open(api), (saver) => saver.close());
    const graphs = createStepGraphs(api, effects, false);
    app = api.createApp({ name: `steps-${name}`, graphs, store, region, logger: { log() {} } });
    cleanup.defer(() => app.close());
    await app.start();
  });
  afterAll(() => cleanup.disposeAsync());

  test.each(Object.entries(outcomes))("%s finishes", async (graph, expected) => {
    const answerAll = (ids: readonly string[]) =>
      app.runs.resume({ threadId: graph, answer: Object.fromEntries(ids.map((id) => [id, true])) });
    const follow = () => app.runs.wait(graph, { follow: true });
    if (fixture.questions[graph]) await answerAll(fixture.questions[graph]);
    if (graph === "entrypoint") await answerAll((await follow()).interrupts.map(({ id }) => id));

    expect(await follow()).toMatchObject({ run: { status: "succeeded" }, output: expected.output });
    expect(effectsOf(effects, graph).map(({ name }) => name)).toEqual(expected.effects);
    // The task that was in flight must repeat with the keys of its first execution.
    if (killedGraphs.includes(graph)) expect(fixture.effects).toContainEqual(effectsOf(effects, graph)[0]);
  });
});
