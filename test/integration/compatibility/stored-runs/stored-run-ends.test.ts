import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, test } from "vitest";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { openDataApi } from "../../../support/data-api.ts";
import { createProject } from "../../../support/project.ts";

test("stored runs keep their end times and durations", async () => {
  const path = join(createProject({}), "store.db");
  await writeFile(
    path,
    gunzipSync(await readFile(join(import.meta.dirname, "../../../fixtures/run-ends/store.db.gz"))),
  );
  await using saver = new SqliteSaver({ path });
  await saver.setup();
  const data = openDataApi(saver);

  const { runs } = await data.searchRuns({ statuses: ["succeeded"] });
  const { createdAtMs, endedAtMs = 0 } = runs[0]!;
  const { workflows } = await data.getStats!({ sinceMs: endedAtMs, untilMs: endedAtMs + 1 });

  expect(workflows).toMatchObject([{ counts: { succeeded: 1, interrupted: 1 }, medianMs: endedAtMs - createdAtMs }]);
  expect((await data.searchThreads({ inbox: true })).threads).toEqual([]);
});
