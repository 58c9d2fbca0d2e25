import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, onTestFinished, test } from "vitest";
import { createApp } from "../../../../adapters/app/mod.ts";
import { review } from "../../../fixtures/reported-usage/workflow.ts";
import { createProject } from "../../../support/project.ts";

test("a stored run keeps its usage by model, and does not count its reported call again", async () => {
  const path = join(createProject(), "store.db");
  writeFileSync(
    path,
    gunzipSync(readFileSync(new URL("../../../fixtures/reported-usage/store.db.gz", import.meta.url))),
  );
  const app = createApp({ graphs: { review }, store: `sqlite://${path}` });
  onTestFinished(() => app.close({ drainMs: 0 }));
  await app.start();
  const large = { model: "large/1", calls: 1, inputTokens: 1_000, outputTokens: 10, cost: 1 };
  expect((await app.runs.get("paused")).usage).toEqual([large]);

  await app.runs.resume({ threadId: "t", answer: true });

  expect((await app.runs.wait("paused")).run.usage).toEqual([large, { ...large, model: "small", cost: 0 }]);
});
