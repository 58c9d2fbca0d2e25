import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, test } from "vitest";
import { createApp } from "../../../../adapters/app/mod.ts";
import { defineJob } from "../../../fixtures/jobs/job.ts";
import { defineJobs } from "../../../fixtures/keyed-jobs/jobs.ts";
import { createProject } from "../../../support/project.ts";
import { until } from "../../../support/wait.ts";

test("a stored permit goes first, and a stored delay, parked run and missed tick follow it", async () => {
  const path = join(createProject({}), "store.db");
  await writeFile(path, gunzipSync(await readFile(join(import.meta.dirname, "../../../fixtures/jobs/store.db.gz"))));
  const worked: string[] = [];
  const graphs = { job: defineJob((id) => worked.push(id)) };
  await using app = createApp({ name: "stored jobs", graphs, store: `sqlite:${path}`, takeoverMs: 300 });
  await app.start();
  await until(() => worked.length === 4, { what: "all four runs" });
  expect([worked[0], worked.slice(1).sort()]).toEqual(["holder", ["delayed", "parked", "tick"]]);
});

test("a stored pause keeps its permit, its submission is not repeated, and a stored key takes new runs", async () => {
  const path = join(createProject({}), "store.db");
  await writeFile(
    path,
    gunzipSync(await readFile(join(import.meta.dirname, "../../../fixtures/keyed-jobs/store.db.gz"))),
  );
  const worked: string[] = [];
  const graphs = defineJobs((text) => worked.push(text));
  await using app = createApp({ name: "stored keys", graphs, store: `sqlite:${path}`, takeoverMs: 300 });
  await app.start();
  const readBlockers = async () => (await app.runs.get("parked")).waiting?.blockedBy;
  await until(async () => worked.length > 0 && (await readBlockers()), { what: "the debounced and the parked run" });
  expect(await readBlockers()).toEqual([{ runId: "holder", reason: "signal" }]);
  await app.graphs.call.run("holder").signal("hung up");
  await app.graphs.call.run("parked").result();
  expect(worked).toEqual(["submitted", "holder", "parked"]);
  await (await app.graphs.notify.submit("later", { tenant: "acme", delayMs: 0 })).result();
  expect(worked.at(-1)).toBe("later");
});
