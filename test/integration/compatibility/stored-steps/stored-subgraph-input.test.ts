/** Runs of version 0.7.0 whose subgraph or child has failed with the input "first". */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, onTestFinished, test } from "vitest";
import { createApp } from "../../../../adapters/app/mod.ts";
import { workflow } from "../../../../src/mod.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { root } from "../../../support/imports.ts";
import { createProject } from "../../../support/project.ts";

/** Continues the run with code whose second attempt passes `topic`. */
async function retryWith(kind: string, topic: string) {
  const name = createProject();
  const path = join(name, "store.db");
  writeFileSync(path, gunzipSync(readFileSync(join(root, `test/fixtures/${kind}-input/store.db.gz`))));
  const draft = workflow("draft", (given: string) => given);
  const write = workflow({ name: "write", retryPolicy: { logWarning: false } }, (_input: object, ctx) => {
    if (ctx.retryAttempt === 1) throw new Error("outage");
    return kind === "child" ? ctx.runChild(draft, topic) : ctx.invoke(draft, topic);
  });
  const ports = virtualPorts({ seed: 2, startAt: "2027-01-01T00:01:00.000Z" });
  const app = createApp({ name, graphs: { write, draft }, store: `sqlite://${path}`, ports });
  onTestFinished(() => ports.settle(app.close()));
  await app.start();
  await ports.settle(app.runs.retry("write"));
  return await ports.settle(app.graphs.write.run("write").result());
}

test.each(["subgraph", "child"])("a retry with the stored input continues the %s", async (kind) => {
  expect(await retryWith(kind, "first")).toBe("first");
});

test.each(["subgraph", "child"])("a retry with other input for the %s is refused", async (kind) => {
  await expect(retryWith(kind, "second")).rejects.toThrow("replay-input-changed");
});
