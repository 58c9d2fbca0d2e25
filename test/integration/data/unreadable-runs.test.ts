/** The check that keeps a process off a store whose unfinished runs it cannot read, on stores with a long history. */
import { join } from "node:path";
import { describe, expect, onTestFinished, test } from "vitest";
import { checkStoreReadable } from "../../../adapters/host/check-store-readable.ts";
import { SqliteSaver } from "../../../adapters/sqlite/mod.ts";
import { Zones } from "../../../src/run/residency/zones.ts";
import type { RunSpec } from "../../../src/run/run-record.ts";
import { maxRunsPerQuery } from "../../../src/run/store/run-store-interface.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { encrypted, KeyRing } from "../../../src/storage/savers.ts";
import { admitAndClaim, commitStep, finishOf } from "../../../src/testing/conformance/fixtures.ts";
import { errorWith } from "../../support/error-matchers.ts";
import { createProject } from "../../support/project.ts";

const [k1, k2] = [1, 2].map((n) => `k${n}:${Buffer.alloc(32, n).toString("base64")}`) as [string, string];
const withKeys = (saver: Saver, list: string) => encrypted(saver, { keys: KeyRing.parse(list) });
const check = (saver: Saver) => checkStoreReadable(saver, { region: "", zones: new Zones() });
const refusal = (text: string) => errorWith("FailedPrecondition", { reason: "unreadable-runs" }, text);

async function openStore(hasIndex = true): Promise<Saver> {
  const saver = new SqliteSaver({ path: join(createProject(), "store.db") });
  onTestFinished(() => saver.close());
  await saver.setup();
  return hasIndex ? saver : Object.defineProperty(saver, "searchIndex", { value: undefined });
}

async function addRecord(saver: Saver, status: "interrupted" | "succeeded", spec: Partial<RunSpec>): Promise<void> {
  const held = await admitAndClaim(saver, spec);
  await commitStep(saver, held, { finish: finishOf(held, status) });
}

function addFinishedRuns(saver: Saver, count: number): Promise<unknown> {
  const add = async (_: unknown, n: number) => {
    await addRecord(saver, "interrupted", { threadId: `a${n}`, runId: `a${n}` });
    await addRecord(saver, "succeeded", { threadId: `a${n}`, runId: `a${n}-answer`, kind: "resume" });
  };
  return Promise.all(Array.from({ length: count }, add));
}

describe.each([true, false])("a new key, with a search index: %s", (hasIndex) => {
  test("is refused for a waiting run behind a full page of finished ones", async () => {
    const saver = await openStore(hasIndex);
    await addFinishedRuns(saver, maxRunsPerQuery);
    await check(withKeys(saver, k1));
    await addRecord(saver, "interrupted", { threadId: "z", runId: "waiting" });
    await expect(check(withKeys(saver, k1))).rejects.toEqual(refusal("such as waiting"));
  }, 60_000);

  test("is refused for a waiting run whose state was edited", async () => {
    const saver = await openStore(hasIndex);
    await addRecord(saver, "interrupted", { threadId: "t", runId: "waiting" });
    await addRecord(saver, "succeeded", { threadId: "t", runId: "edit", kind: "update" });
    await expect(check(withKeys(saver, k1))).rejects.toEqual(refusal("such as waiting"));
  });
});

test("a rollback to the keys before a rotation is refused if a run waits under the new key", async () => {
  const saver = await openStore();
  await addFinishedRuns(withKeys(saver, k1), 20);
  const rotated = withKeys(saver, `${k2},${k1}`);
  await addRecord(rotated, "interrupted", { threadId: "z", runId: "waiting", createdAtMs: Date.now() + 1 });
  await check(rotated);
  await expect(check(withKeys(saver, k1))).rejects.toEqual(refusal("key k2"));
});
