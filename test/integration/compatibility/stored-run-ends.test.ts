import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, test } from "vitest";
import { createApp } from "../../../adapters/app/mod.ts";
import { createProject } from "../../support/project.ts";

test("stored runs keep their end times and durations", async () => {
  const path = join(createProject({}), "store.db");
  await writeFile(path, gunzipSync(await readFile(join(import.meta.dirname, "../../fixtures/run-ends/store.db.gz"))));
  await using app = createApp({ graphs: {}, store: `sqlite:${path}` });

  const { runs } = await app.runs.searchRuns({ statuses: ["succeeded"] });
  const { createdAtMs, endedAtMs = 0 } = runs[0]!;
  const { workflows } = await app.runs.getStats({ sinceMs: endedAtMs, untilMs: endedAtMs + 1 });

  expect(workflows).toMatchObject([{ counts: { succeeded: 1, interrupted: 1 }, medianMs: endedAtMs - createdAtMs }]);
  expect((await app.runs.searchThreads({ inbox: true })).threads).toEqual([]);
});
