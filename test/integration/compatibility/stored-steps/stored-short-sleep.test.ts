/** A run that version 0.7.0 handed off 300 ms into a sleep of 900 ms. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, test } from "vitest";
import { createApp } from "../../../../adapters/app/mod.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { nap } from "../../../fixtures/short-sleep/graph.ts";
import { root } from "../../../support/imports.ts";
import { createProject } from "../../../support/project.ts";

test("a stored sleep ends at its due time", async () => {
  const name = createProject();
  const path = join(name, "store.db");
  writeFileSync(path, gunzipSync(readFileSync(join(root, "test/fixtures/short-sleep/store.db.gz"))));
  const ports = virtualPorts({ seed: 2, startAt: "2027-01-01T00:00:00.500Z" });
  const app = createApp({ name, graphs: { nap }, store: `sqlite://${path}`, ports });
  await app.start();
  expect(await ports.settle(app.graphs.nap.run("nap").result())).toBe(900);
  await ports.settle(app.close());
});
