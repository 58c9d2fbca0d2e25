import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, test } from "vitest";
import { createApp } from "../../../../adapters/app/mod.ts";
import { defineJobs } from "../../../fixtures/lines/jobs.ts";
import { createProject } from "../../../support/project.ts";
import { until } from "../../../support/wait.ts";

test("stored lines keep their holder, their order, their values and their reminders", async () => {
  const path = join(createProject({}), "store.db");
  await writeFile(path, gunzipSync(await readFile(join(import.meta.dirname, "../../../fixtures/lines/store.db.gz"))));
  const worked: string[] = [];
  await using app = createApp({
    name: "stored lines",
    graphs: defineJobs((text) => worked.push(text)),
    store: `sqlite:${path}`,
  });
  await app.start();
  await until(() => worked.length > 0, { what: "the debounced run" });
  expect((await app.runs.get("draft")).superseded).toBe("replaced");
  expect((await app.runs.get("a2")).waiting?.line).toMatchObject({ value: "a", place: 1, runAhead: "a1" });
  await app.graphs.sync.submit("a3");
  await app.graphs.sync.run("a1").signal("go");
  await until(() => worked.length === 6, { what: "the waiting runs" });
  expect(worked.slice(0, 2)).toEqual(["final", "a1"]);
  expect(worked.filter((text) => text.startsWith("a"))).toEqual(["a1", "a2", "a3"]);
});

test("a stored run names the run that has replaced it", async () => {
  const path = join(createProject({}), "store.db");
  const fixture = join(import.meta.dirname, "../../../fixtures/replaced-run/store.db.gz");
  await writeFile(path, gunzipSync(await readFile(fixture)));
  await using app = createApp({ name: "replaced run", graphs: defineJobs(() => undefined), store: `sqlite:${path}` });
  await app.start();
  expect(await app.runs.get("draft")).toMatchObject({ superseded: "replaced", replacedBy: "final" });
});
