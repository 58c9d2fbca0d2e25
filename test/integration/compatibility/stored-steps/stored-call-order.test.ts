import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, test } from "vitest";
import { createApp } from "../../../../adapters/app/mod.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { defineOrder } from "../../../fixtures/call-order/graph.ts";
import { defineQuote } from "../../../fixtures/race-winners/graph.ts";
import { root } from "../../../support/imports.ts";
import { createProject } from "../../../support/project.ts";

test("a run of version 0.8.0 keeps the order of its calls and the winners of its races", async () => {
  const name = createProject();
  const path = join(name, "store.db");
  writeFileSync(path, gunzipSync(readFileSync(join(root, "test/fixtures/call-order/store.db.gz"))));
  const effects: string[] = [];
  const ports = virtualPorts({ seed: 2, startAt: "2027-01-02T00:00:00.000Z" });
  const order = defineOrder((effect) => void effects.push(effect));
  const app = createApp({ name, graphs: { order }, store: `sqlite://${path}`, ports });
  await app.start();
  const run = app.graphs.order.run("order");
  await ports.settle(run.signal("end"));
  expect(await ports.settle(run.result())).toEqual(["a", "b", "stopped", "late"]);
  expect(effects).toEqual([]);
  await ports.settle(app.close());
});

test("a run of version 0.9.0 keeps the stored winners of its races, also against a timer that has become quicker", async () => {
  const name = createProject();
  const path = join(name, "store.db");
  writeFileSync(path, gunzipSync(readFileSync(join(root, "test/fixtures/race-winners/store.db.gz"))));
  const ports = virtualPorts({ seed: 2, startAt: "2027-01-02T00:00:00.000Z" });
  const app = createApp({ name, graphs: { quote: defineQuote(0) }, store: `sqlite://${path}`, ports });
  await app.start();
  const run = app.graphs.quote.run("quote");
  await ports.settle(run.signal("end"));
  expect(await ports.settle(run.result())).toEqual(["timer", "quick", 40]);
  await ports.settle(app.close());
});
