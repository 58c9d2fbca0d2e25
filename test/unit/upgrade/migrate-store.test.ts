/** The migration of a custom saver's store, which needs only the methods of `Saver`. */
import { describe, expect, test } from "vitest";
import { createApp } from "../../../adapters/app/mod.ts";
import { workflow } from "../../../src/mod.ts";
import { type Ports, systemPorts } from "../../../src/ports.ts";
import { end } from "../../../src/run/lifecycle/state-transitions.ts";
import type { RunSpec } from "../../../src/run/run-record.ts";
import { decodeTimer, storeTimerTask, timerPrefix } from "../../../src/run/store/timer-documents.ts";
import { encodeValue } from "../../../src/storage/checkpoint/codec/state-codec.ts";
import { setUpStore } from "../../../src/storage/checkpoint/custom-saver-format.ts";
import { MemorySaver } from "../../../src/storage/checkpoint/memory/memory-saver.ts";
import { MemoryStore } from "../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { storeFormat } from "../../../src/storage/checkpoint/store-format.ts";
import { admitAndClaim, admitRun } from "../../../src/testing/conformance/fixtures.ts";
import { saverCases } from "../../../src/testing/conformance/saver-cases.ts";
import { type MigrateStoreOptions, migrateStore } from "../../../src/upgrade/migrate-store.ts";
import type { MigrationStep } from "../../../src/upgrade/migration-step.ts";
import { migrationSteps } from "../../../src/upgrade/migration-steps.ts";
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

test("the timers of a rollback and a staff reminder follow their record into its run", async () => {
  const saver = openCustomSaver();
  const storeFailed = async (fields: Partial<RunSpec>) => {
    const record = await admitRun(saver, { threadId: "t", input: encodeValue({}), ...fields });
    const outcome = { checkpointId: null, error: { code: "NodeFailed", message: "Down." } } as const;
    return await saver.updateRun(record.spec.runId, end(record, "failed", outcome));
  };
  await storeFailed({ runId: "turn", createdAtMs: 1_000 });
  const link = { chain: { id: "turn", after: "turn", link: "retry" } };
  const { spec } = await storeFailed({ ...link, runId: "turn~retry", createdAtMs: 2_000 });
  const reminder = { kind: "remind-staff", id: "reminder", storedAtMs: 2_000 } as const;
  await storeTimerTask(saver, spec, reminder, systemPorts);
  await storeTimerTask(saver, spec, { kind: "undo", createdAtMs: 2_000 }, systemPorts);

  await migrate(saver, { steps: migrationSteps });

  expect(await saver.getRun("turn~retry")).toBeUndefined();
  const timers = (await saver.listDocuments({ prefix: timerPrefix, limit: 10 })).map(decodeTimer);
  expect(timers).toHaveLength(2);
  for (const task of [reminder, { kind: "undo", createdAtMs: 1_000 }])
    expect(timers).toContainEqual({ runId: "turn", threadId: "t", task });
});
