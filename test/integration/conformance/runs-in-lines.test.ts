// The hint `skipQueuedBy: ["line"]` must cost nothing per waiting run, and must never hide a run that has left its line.
import { randomBytes } from "node:crypto";
import { rmSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { ScriptBatcher } from "../../../adapters/redis/connection/script-batcher.ts";
import { ScriptClient } from "../../../adapters/redis/connection/script-client.ts";
import { BucketClient } from "../../../adapters/s3/connection/bucket-client.ts";
import { adopt } from "../../../src/run/lifecycle/state-transitions.ts";
import { isTerminal } from "../../../src/run/run-record.ts";
import { inLine, isInLine } from "../../../src/run/store/in-line.ts";
import { eachRun, type RunQuery } from "../../../src/run/store/run-store-interface.ts";
import { MemorySaver } from "../../../src/storage/checkpoint/memory/memory-saver.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { admitRun, endState, requireRun } from "../../../src/testing/conformance/fixtures.ts";
import { createDataDirectory } from "../../support/data-directory.ts";
import { root } from "../../support/imports.ts";
import { createDatabase } from "../../support/postgres.ts";
import { sharedRedis } from "../../support/redis.ts";
import { createBucket } from "../../support/s3.ts";
import { replayable } from "../../support/seed.ts";
import { until } from "../../support/wait.ts";

const stores = {
  Postgres: async () => ({ url: await createDatabase() }),
  Redis: async () => ({ url: await sharedRedis(), prefix: `lines-${randomBytes(6).toString("hex")}` }),
  S3: async () => (await createBucket()).options(),
  async Sqlite() {
    const folder = createDataDirectory("sqlite");
    onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
    return { path: join(folder, "store.db") };
  },
};
type StoreName = keyof typeof stores;

async function open(name: StoreName, options: object): Promise<Saver> {
  const adapter = await import(join(root, "adapters", name.toLowerCase(), "mod.ts"));
  const saver: Saver = new adapter[`${name}Saver`](options);
  onTestFinished(() => saver.close());
  await saver.setup();
  return saver;
}

const unfinished = { statuses: ["queued", "running"], limit: 3 } as const;
const recovery = { ...unfinished, skipQueuedBy: [inLine] };

async function listIds(saver: Saver, query: RunQuery): Promise<string[]> {
  const runIds: string[] = [];
  for await (const { spec } of eachRun(saver, query)) runIds.push(spec.runId);
  return runIds;
}

async function give(saver: Saver, runId: string, coordinator: string): Promise<void> {
  await saver.updateRun(runId, adopt(await requireRun(saver, runId), coordinator));
}

describe.each(Object.keys(stores) as StoreName[])("%s", (name) => {
  test("lists what a model predicts while two processes move runs into and out of lines", () =>
    replayable(async (random) => {
      const options = await stores[name]();
      const savers = [await open(name, options), await open(name, options)];
      const pick = <T>(items: readonly T[]) => items[Math.floor(random() * items.length)]!;
      const runIds = ["a", "b", "c", "d", "e", "f"];
      for (const runId of runIds) await admitRun(pick(savers), { runId, threadId: runId });
      const change = async (runId: string, saver: Saver, action: string) => {
        const run = await requireRun(saver, runId);
        if (isTerminal(run.state.status)) {
          await saver.deleteThread(runId);
          await admitRun(saver, { runId, threadId: runId });
        } else await saver.updateRun(runId, action === "end" ? endState(run, "cancelled") : adopt(run, action));
      };
      for (let round = 0; round < 20; round++) {
        const changes = runIds.map(async (runId) => {
          await change(runId, pick(savers), pick([inLine, inLine, inLine, "new", "new", "end"]));
        });
        await Promise.all([...changes, listIds(pick(savers), recovery)]);
        const records = await Promise.all(runIds.map((runId) => requireRun(pick(savers), runId)));
        const live = records.filter(({ state }) => !isTerminal(state.status));
        const outside = live.filter(({ state }) => !isInLine(state));
        expect(await listIds(pick(savers), unfinished)).toEqual(live.map(({ spec }) => spec.runId));
        expect(await listIds(pick(savers), recovery)).toEqual(outside.map(({ spec }) => spec.runId));
      }
    }));
});

test("the memory saver skips the runs in a line", async () => {
  const saver = new MemorySaver();
  for (const runId of ["a", "b", "c"]) await admitRun(saver, { runId });
  for (const runId of ["a", "b"]) await give(saver, runId, inLine);
  await give(saver, "a", "next");
  expect(await listIds(saver, recovery)).toEqual(["a", "c"]);
});

test.each(["Redis", "S3"] as const)("%s answers recovery with one request, however many runs wait", async (name) => {
  const saver = await open(name, await stores[name]());
  for (let n = 0; n < 8; n++) {
    await admitRun(saver, { runId: `r${n}` });
    for (const coordinator of [inLine, "next", inLine]) await give(saver, `r${n}`, coordinator);
  }
  using scripts = vi.spyOn(ScriptClient.prototype, "run");
  using lists = vi.spyOn(BucketClient.prototype, "list");
  using gets = vi.spyOn(BucketClient.prototype, "get");
  // S3 deletes markers in the background.
  await until(
    async () => {
      for (const spy of [scripts, lists, gets]) spy.mockClear();
      expect(await saver.listRuns(recovery)).toEqual([]);
      return [scripts, lists, gets].flatMap((spy): unknown[] => spy.mock.calls).length === 1;
    },
    { what: "a listing with one request" },
  );
});

test.each(["Redis", "S3"] as const)(
  "%s keeps a run listed if its removal arrives after it left the line",
  async (name) => {
    const saver = await open(name, await stores[name]());
    await admitRun(saver, { runId: "r" });
    const [{ add }, { delete: remove }] = [ScriptBatcher.prototype, BucketClient.prototype];
    let deliver: (() => Promise<unknown>) | undefined;
    using _add = vi.spyOn(ScriptBatcher.prototype, "add").mockImplementationOnce(async function (
      this: ScriptBatcher,
      args,
    ) {
      deliver = () => add.call(this, args);
      return 1;
    });
    using _delete = vi.spyOn(BucketClient.prototype, "delete").mockImplementationOnce(async function (
      this: BucketClient,
      keys,
    ) {
      deliver = () => remove.call(this, keys);
    });
    await give(saver, "r", inLine);
    await give(saver, "r", "next");
    await deliver!();
    expect(await listIds(saver, recovery)).toEqual(["r"]);
  },
);
