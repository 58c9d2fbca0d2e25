/** Steps that a killed app has left must end without repeating a finished call. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { afterAll, beforeAll, describe, test } from "vitest";
import { root } from "../../../support/imports.ts";
import { expectToFinish, type StepsApp, startStepsApp, stepGraphs } from "../finish-steps.ts";
import { loadAppApi, type StepsInFlight } from "../steps-in-flight.ts";
import { rawStores } from "../store-dumps.ts";

const api = await loadAppApi(root);
const fixtures = [
  ...["release-0.6.0", "release-0.7.0"].flatMap((folder) =>
    ["sqlite", "postgres", "redis"].map((store) => [folder, store] as const),
  ),
  ["masked-slots", "sqlite"] as const,
];

describe.each(fixtures)("the steps of %s in %s", (folder, store) => {
  const bytes = readFileSync(join(root, "test", "fixtures", folder, `steps-${store}.json.gz`));
  const fixture = JSON.parse(gunzipSync(bytes).toString()) as StepsInFlight;
  const cleanup = new AsyncDisposableStack();
  let app: StepsApp;

  beforeAll(async () => {
    const raw = await rawStores[store]!(cleanup);
    await raw.restore(fixture.dump);
    app = cleanup.use(await startStepsApp(api, raw, folder === "release-0.6.0"));
  });
  afterAll(() => cleanup.disposeAsync());

  test.each(stepGraphs)("%s finishes", async (graph) => {
    if (fixture.questions[graph]) await app.answerAll(graph, fixture.questions[graph]);
    await expectToFinish(app, graph, fixture);
  });
});
