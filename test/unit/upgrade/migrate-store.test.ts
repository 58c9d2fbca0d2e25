/** The migration of a custom saver's store, which needs only the methods of `Saver`. */
import { describe, expect, test } from "vitest";
import { createApp } from "../../../adapters/app/mod.ts";
import { workflow } from "../../../src/mod.ts";
import { type Ports, systemPorts } from "../../../src/ports.ts";
import { setUpStore } from "../../../src/storage/checkpoint/custom-saver-format.ts";
import { MemorySaver } from "../../../src/storage/checkpoint/memory/memory-saver.ts";
import { MemoryStore } from "../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { storeFormat } from "../../../src/storage/checkpoint/store-format.ts";
import { admitAndClaim, admitRun } from "../../../src/testing/conformance/fixtures.ts";
import { saverCases } from "../../../src/testing/conformance/saver-cases.ts";
import { type MigrateStoreOptions, migrateStore } from "../../../src/upgrade/migrate-store.ts";
import type { MigrationStep } from "../../../src/upgrade/migration-step.ts";
import { overrideMethods } from "../../../src/util/override-methods.ts";
import { errorWith } from "../../support/error-matchers.ts";

const olderFormat = errorWith("FailedPrecondition", { reason: "older-format" }, "--migrate --stopped");
const listFeatures = async (saver: Saver) =>
  (await saver.listDocuments({ prefix: "feature/", limit: 10 })).map(({ key, version }) => `${key} ${version}`);

function openCustomSaver(store = new MemoryStore()): Saver {
  const memory = new MemorySaver({ store });
  const identity = async () => ({ ...(await memory.identity()), format: 1 });
  return overrideMethods<Saver>(memory, { kind: "custom", shared: true, identity });
}

async function openOlderStore(): Promise<Saver> {
  const saver = openCustomSaver();
  await admitRun(saver);
  return saver;
}

/** `whileWatching` runs in place of the pause between two looks at the heartbeats. */
function migrate(saver: Saver, options: MigrateStoreOptions = {}, whileWatching: () => unknown = () => {}) {
  const after: Ports["timers"]["after"] = (delayMs, run) => {
    if (delayMs < 5_000) return systemPorts.timers.after(delayMs, run);
    void Promise.resolve(whileWatching()).then(run);
    return () => {};
  };
  const ports = { ...systemPorts, timers: { after } };
  return migrateStore({ saver, ports, graphs: new Map() }, { steps: [], ...options });
}

function stepThat(convert: () => Promise<void>): MigrationStep {
  return {
    subject: "records",
    async *scan() {
      yield { count: 1, convert };
    },
  };
}

test("a custom saver passes the conformance case of formats", async () => {
  const store = new MemoryStore();
  const testCase = saverCases.find(({ name }) => name.includes("being migrated"))!;
  await testCase.run({ open: async () => openCustomSaver(store) });
  expect(await listFeatures(openCustomSaver(store))).toEqual([`feature/format ${storeFormat}`]);
});

describe.each([
  [
    "an app",
    async (store: Saver) => {
      await using app = createApp({ graphs: { echo: workflow("echo", async (text: string) => text) }, store });
      await app.start();
      return await app.graphs.echo.invoke("hi", { threadId: "t" });
    },
  ],
  [
    "a graph with only a checkpointer",
    (checkpointer: Saver) =>
      workflow({ name: "echo", checkpointer }, async (text: string) => text).invoke("hi", { threadId: "t" }),
  ],
])("%s", (_, use) => {
  test("marks a new store with the current format", async () => {
    const saver = openCustomSaver();
    expect(await use(saver)).toBe("hi");
    expect(await listFeatures(saver)).toEqual([`feature/format ${storeFormat}`]);
  });

  test("writes nothing to an older store until it is migrated", async () => {
    const saver = await openOlderStore();
    await expect(use(saver)).rejects.toThrow(olderFormat);
    expect([await listFeatures(saver), await saver.members()]).toEqual([[], []]);
    expect(await saver.listRuns({ limit: 10 })).toHaveLength(1);
    await migrate(saver);
    expect(await use(saver)).toBe("hi");
  });
});

test("a step's failed check, an undecodable record and a dry run change nothing", async () => {
  const saver = await openOlderStore();
  const fail = () => Promise.reject(new Error("No key."));
  const undecodable = { subject: "records", scan: () => ({ [Symbol.asyncIterator]: () => ({ next: fail }) }) };
  for (const step of [{ ...stepThat(fail), check: fail }, undecodable])
    await expect(migrate(saver, { steps: [step] })).rejects.toThrow("No key.");
  const { counts } = await migrate(saver, { steps: [stepThat(fail)], dryRun: true });
  expect(counts).toEqual([{ subject: "records", count: 1 }]);
  expect(await listFeatures(saver)).toEqual([]);
});

test("a store is refused after a step has failed, until the next migration has finished", async () => {
  const saver = await openOlderStore();
  await expect(migrate(saver, { steps: [stepThat(() => Promise.reject(new Error("Down.")))] })).rejects.toThrow(
    "Down.",
  );
  await expect(setUpStore(saver)).rejects.toThrow(olderFormat);
  await migrate(saver);
  await setUpStore(saver);
  expect(await listFeatures(saver)).toEqual([`feature/format ${storeFormat}`]);
});

test("refuses a store in which a heartbeat or a lease advances, but not one in which they stand still", async () => {
  const saver = openCustomSaver();
  const { fence, runId } = await admitAndClaim(saver);
  await saver.beat("coordinator");
  for (const advance of [
    () => saver.beat("coordinator"),
    () => saver.beat("new"),
    () => saver.renew([{ fence, runId }]),
  ])
    await expect(migrate(saver, {}, advance)).rejects.toThrow(
      errorWith("FailedPrecondition", { reason: "store-in-use" }),
    );
  expect(await listFeatures(saver)).toEqual([]);
  await migrate(saver);
});

test("of two migrations that start together, one converts and the other is refused", async () => {
  const saver = await openOlderStore();
  const finished = Promise.withResolvers<void>();
  let conversions = 0;
  const steps = [stepThat(() => finished.promise.then(() => void conversions++))];
  const both = [migrate(saver, { steps }), migrate(saver, { steps })];
  await expect(Promise.race(both)).rejects.toThrow(errorWith("FailedPrecondition", { reason: "migration-running" }));
  finished.resolve();
  await Promise.any(both);
  expect(conversions).toBe(1);
  expect(await listFeatures(saver)).toEqual([`feature/format ${storeFormat}`]);
});
