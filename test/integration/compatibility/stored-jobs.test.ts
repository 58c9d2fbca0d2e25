import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, test } from "vitest";
import { createApp } from "../../../adapters/app/mod.ts";
import { defineJob } from "../../fixtures/jobs/job.ts";
import { createProject } from "../../support/project.ts";
import { until } from "../../support/wait.ts";

test("a stored permit goes first, and a stored delay, parked run and missed tick follow it", async () => {
  const path = join(createProject({}), "store.db");
  await writeFile(path, gunzipSync(await readFile(join(import.meta.dirname, "../../fixtures/jobs/store.db.gz"))));
  const worked: string[] = [];
  const graphs = { job: defineJob((id) => worked.push(id)) };
  await using app = createApp({ name: "stored jobs", graphs, store: `sqlite:${path}`, takeoverMs: 300 });
  await app.start();
  await until(() => worked.length === 4, { what: "all four runs" });
  expect([worked[0], worked.slice(1).sort()]).toEqual(["holder", ["delayed", "parked", "tick"]]);
});
