import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, test } from "vitest";
import { createApp } from "../../../../adapters/app/mod.ts";
import { jobs } from "../../../fixtures/repairs/jobs.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { createProject } from "../../../support/project.ts";

const folder = join(import.meta.dirname, "../../../fixtures/repairs");

test("stored runs keep their last repair, their whenBusy and their key's search term", async () => {
  const path = join(createProject({}), "store.db");
  await writeFile(path, gunzipSync(await readFile(join(folder, "store.db.gz"))));
  await using app = createApp({ name: "stored repairs", graphs: jobs, store: `sqlite:${path}` });
  await app.start();
  const confirm = await readFile(join(folder, "confirm.txt"), "utf8");
  expect((await app.runs.repair("rejecting", { action: "restart", confirm })).repairResult).toBe("repeated");
  expect((await app.runs.previewRepair("bad", { action: "retry" })).skipped?.reason).toBe("replaced");
  await app.graphs.publish.submit("slow");
  await expect(app.runs.retry("rejecting")).rejects.toEqual(errorWith("ThreadBusy"));
});
