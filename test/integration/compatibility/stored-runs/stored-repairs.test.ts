import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, test } from "vitest";
import { createApp } from "../../../../adapters/app/mod.ts";
import { MemorySaver } from "../../../../src/mod.ts";
import { Line } from "../../../../src/storage/waits/lines/line.ts";
import { jobs } from "../../../fixtures/repairs/jobs.ts";
import { portsAt } from "../../../support/data-api.ts";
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

test("the stored placeholder of a retry gets its key only once it has lapsed", async () => {
  const [saver, line] = [new MemorySaver(), "0".repeat(32)];
  const value = await readFile(join(folder, "placeholder.json"));
  await saver.putDocument({ key: `inline/${line}/k/0001798761600000000-a-b`, version: "1", expected: null, value });
  const listHoldersAt = async (nowMs: number) => {
    const ports = portsAt(() => nowMs);
    const stored = new Line(line, { saver, ports, inspect: async () => "paused", resume: async () => "live" });
    return [...(await stored.advance({ looksAtEntries: true })).holders];
  };
  expect([await listHoldersAt(1_798_761_609_999), await listHoldersAt(1_798_761_610_000)]).toEqual([[], ["retried"]]);
});
