/** Continues the threads of `steps-in-flight.ts`, and checks how they end. */

import { expect } from "vitest";
import { migrate } from "../../support/migrate.ts";
import { createReplica } from "../../support/replica.ts";
import { region } from "./sample-app.ts";
import { type AppApi, createStepGraphs, type Effect, killedGraphs, type StepsInFlight } from "./steps-in-flight.ts";
import type { RawStore } from "./store-dumps.ts";

export type StepsApp = Awaited<ReturnType<typeof startStepsApp>>;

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

export const stepGraphs: readonly string[] = Object.keys(outcomes);

export async function startStepsApp(api: AppApi, raw: RawStore, isPositional: boolean) {
  const effects: Effect[] = [];
  const store = raw.open(api);
  const graphs = createStepGraphs(api, effects, { isPositional });
  await migrate(store, graphs);
  const app = createReplica({ graphs, store, region, logger: { log() {} } }, api.createApp);
  await app.start();
  return {
    effects,
    store,
    runs: app.runs,
    answerAll: (threadId: string, ids: readonly string[]) =>
      app.runs.resume({ threadId, answer: Object.fromEntries(ids.map((id) => [id, true])) }),
    async [Symbol.asyncDispose]() {
      await app.close();
      await store.close();
    },
  };
}

/** The recorded questions must have been answered. */
export async function expectToFinish(app: StepsApp, graph: string, recorded: StepsInFlight): Promise<void> {
  const follow = () => app.runs.wait(graph);
  if (graph === "entrypoint")
    await app.answerAll(
      graph,
      (await follow()).interrupts.map(({ id }) => id),
    );

  expect(await follow()).toMatchObject({ run: { status: "succeeded" }, output: outcomes[graph]!.output });
  const effects = app.effects.filter((effect) => effect.graph === graph);
  expect(effects.map(({ name }) => name)).toEqual(outcomes[graph]!.effects);
  // The task that was in flight must repeat with the keys of its first execution.
  if (killedGraphs.includes(graph)) expect(recorded.effects).toContainEqual(effects[0]);
}
