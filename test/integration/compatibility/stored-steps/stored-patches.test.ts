import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, test } from "vitest";
import { createApp } from "../../../../adapters/app/mod.ts";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { buildWorkflow, type Release } from "../../../fixtures/patches/graph.ts";
import { migrate } from "../../../support/migrate.ts";
import { createProject } from "../../../support/project.ts";

test("stored patch records, sleep marks and needs keep their meaning", async () => {
  const path = join(createProject(), "store.db");
  writeFileSync(path, gunzipSync(readFileSync(new URL("../../../fixtures/patches/store.db.gz", import.meta.url))));
  await using store = new SqliteSaver({ path });
  await migrate(store);
  const open = (release: Release) =>
    createApp({ graphs: { rounds: buildWorkflow(release) }, store: `sqlite:${path}`, logger: { log() {} } });
  const check = async (release: Release) =>
    Object.fromEntries((await open(release).checkDeploy()).groups.map(({ cause, examples }) => [cause, examples]));
  expect(await check({})).toEqual({
    'replay-patch-unknown "p"': ["parked", "late"],
    "same wait": ["retired"],
  });
  expect(await check({ patches: ["p"], skipsFirstSleep: true })).toHaveProperty("moved sleep");

  await using app = open({ patches: ["p"] });
  await app.start();
  expect((await app.runs.get("parked")).history.at(-1)?.needs).toEqual(["patch:rounds:p"]);
  const finish = async (id: string, signalCount: number) => {
    for (let count = 0; count < signalCount; count++) await app.graphs.rounds.signal(id, "next");
    return await app.graphs.rounds.run(id).result();
  };
  expect(await Promise.all([finish("late", 2), finish("parked", 2), finish("retired", 3)])).toEqual([
    [false, true, true],
    [true, true, true],
    [true, true, true],
  ]);
});
