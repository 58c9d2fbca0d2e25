/** What the body of a waiting run reads must never change, so the values below are fixed. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, test } from "vitest";
import { createApp } from "../../../adapters/app/mod.ts";
import { virtualPorts } from "../../../src/testing/mod.ts";
import { invite } from "../../fixtures/body-values/graph.ts";
import { root } from "../../support/imports.ts";
import { createProject } from "../../support/project.ts";

test("a run that version 0.8.0 left waiting gets the same times and random values", async () => {
  const path = join(createProject(), "store.db");
  writeFileSync(path, gunzipSync(readFileSync(join(root, "test/fixtures/body-values/store.db.gz"))));
  const ports = virtualPorts({ seed: 2, startAt: "2027-02-01T00:00:00.000Z" });
  const app = createApp({ graphs: { invite }, store: `sqlite://${path}`, ports });
  await app.start();
  const run = app.graphs.invite.run("invite");
  await ports.settle(run.signal("close"));
  expect(await ports.settle(run.result())).toEqual([
    ["2027-01-01T01:00:00.250Z", 0.7105105781608656, "216e0399-353a-4fec-8e55-febecbfccc94"],
    ["2027-01-01T01:00:00.500Z", 0.8610609740672698, "1f29b792-632e-49ac-aa57-e07cf78bbc22"],
    ["2027-01-01T02:00:00.000Z", 0.47846492672073815, "872fcf29-3a43-4549-9f1d-5f90350a6d57"],
  ]);
  await ports.settle(app.close());
});
