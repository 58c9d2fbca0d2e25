/** Release 0.6 did background work for a graph with only a checkpointer. An app continues the threads that it left. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, onTestFinished, test } from "vitest";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import * as api from "../../../../src/mod.ts";
import { defineGraphs } from "../../../fixtures/only-a-checkpointer/graphs.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { inApp } from "../../../support/in-app.ts";

const results = {
  killed: "worked",
  sleeping: "slept",
  waiting: "by card",
  asking: "timed out",
  children: "leaf",
  held: "after slept",
  delayed: "started",
};

async function openFixture() {
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-without-an-app-"));
  const path = join(folder, "store.db");
  const fixture = join(import.meta.dirname, "../../../fixtures/only-a-checkpointer/store.db.gz");
  writeFileSync(path, gunzipSync(readFileSync(fixture)));
  const [saver, effects] = [new SqliteSaver({ path }), [] as string[]];
  onTestFinished(async () => {
    await saver.close();
    rmSync(folder, { recursive: true });
  });
  await saver.setup();
  const act = (effect: string) => void effects.push(effect);
  return {
    effects,
    bare: defineGraphs(api, act, { checkpointer: saver }).order,
    async expectAppToFinish(...threadIds: (keyof typeof results)[]) {
      const { order } = (await inApp(defineGraphs(api, act), saver, undefined, { takeoverMs: 1_000 })).graphs;
      await order.signal("waiting", "paid", "by card");
      for (const threadId of threadIds)
        await expect.poll(async () => (await order.getState({ threadId }))?.values).toBe(results[threadId]);
    },
  };
}

test("an app that lists the graphs finishes every thread, and repeats no finished step", async () => {
  const { effects, expectAppToFinish } = await openFixture();
  await expectAppToFinish(...(Object.keys(results) as (keyof typeof results)[]));
  expect(effects.toSorted()).toEqual(["begin delayed", "begin held", "work"]);
});

test.each([{ whenBusy: "hold" }, { whenBusy: "enqueue" }, { runId: "children" }] as const)(
  "with only a checkpointer, a call on a thread that waits for children is refused: %o",
  async (options) => {
    const { effects, bare, expectAppToFinish } = await openFixture();
    await expect(bare.invoke("children", { threadId: "children", ...options })).rejects.toEqual(
      errorWith("FailedPrecondition", { reason: "needs-app" }),
    );
    await expectAppToFinish("children");
    expect(effects).not.toContain("begin children");
  },
);
