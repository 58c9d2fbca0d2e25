/** Data written by the release must open and resume, and a saver written against the release must be told what it lacks. */

import { compileFunction } from "node:vm";
import { Command as LangGraphCommand } from "@langchain/langgraph";
import { afterAll, beforeAll, beforeEach, describe, expect, test } from "vitest";
import type { Saver } from "../../../src/mod.ts";
import { Zones } from "../../../src/run/residency/zones.ts";
import { setUpStore } from "../../../src/storage/checkpoint/custom-saver-format.ts";
import type { CopyableSaver } from "../../../src/storage/store-copy/bulk-access-interface.ts";
import { copyStore } from "../../../src/storage/store-copy/copy-store.ts";
import { admitRun } from "../../../src/testing/conformance/fixtures.ts";
import type * as dataApi from "../../support/data-api.ts";
import { migrateWithStop } from "../../support/faults/stop-after.ts";
import { root } from "../../support/imports.ts";
import { migrate } from "../../support/migrate.ts";
import { previousRelease, releases } from "../../support/releases.ts";
import { sampled } from "../../support/seed.ts";
import { formatSample, importFrom, loadPublicApi, readFixture } from "./checkout.ts";
import { expectSameHistories } from "./expect-same-histories.ts";
import {
  createSampleApp,
  listDocumentFields,
  longLog,
  region,
  richValue,
  type SampleApp,
  schedule,
  startCluster,
  writeInterruptedThreads,
} from "./sample-app.ts";
import { rawStores, type StoreFixture } from "./store-dumps.ts";

const api = await loadPublicApi(root);
const { openDataApi }: typeof dataApi = await importFrom(root, "test/support/data-api.ts");
const resume = (value: unknown) => new api.Command({ resume: value });
const published = { log: [...longLog, "draft", "publish"], value: richValue, verdict: "yes, sure, not notified" };
let saver: Saver = new api.MemorySaver();
let app: SampleApp;

beforeEach(() => {
  app = createSampleApp(api, saver);
});

const servers = ["postgres", "redis", "s3"];
const copyTargets: Readonly<Record<string, readonly string[]>> = {
  sqlite: ["sqlite", "postgres"],
  postgres: ["sqlite", "postgres"],
};
const releaseDumps = releases.flatMap((release, index) => {
  const inFull = ["sqlite", ...sampled(servers, release === previousRelease ? servers.length : 1, index)];
  return ["sqlite", ...servers].map((name) => [name, release, inFull.includes(name)] as const);
});
const dumps = [...releaseDumps, ...["sqlite", ...servers].map((name) => [name, formatSample, false] as const)];

// Every dump is migrated and finishes its runs. Only a sample gets the slower tests.
describe.each(dumps)("%s data written by %s", (name, release, isSampled) => {
  const fixture = JSON.parse(readFixture(release, `${name}.json.gz`)) as StoreFixture;
  const cleanup = new AsyncDisposableStack();

  beforeAll(async () => {
    const store = await rawStores[name]!(cleanup);
    await store.restore(fixture.dump);
    saver = cleanup.adopt(store.open(api), (opened) => opened.close());
    // Only some of the sample's graphs encrypt.
    const wrap = (inner: Saver) => api.encrypted(inner, { keys: createSampleApp(api, saver).keys });
    const salt = dumps.findIndex((dump) => dump[0] === name && dump[1] === release);
    await (isSampled ? migrateWithStop(saver, { salt, maxWrites: 20, wrap }) : migrate(wrap(saver)));
  }, 180_000);
  afterAll(() => cleanup.disposeAsync());

  for (const targetName of (isSampled && copyTargets[name]) || [])
    test(`is copied to an encrypted ${targetName} store`, async () => {
      const target = cleanup.adopt((await rawStores[targetName]!(cleanup)).open(api), (opened) => opened.close());
      await target.setup();
      const { keys } = app;
      await copyStore(saver as CopyableSaver, target as CopyableSaver, { keys, zones: new Zones(), onProgress() {} });
      const copy = api.encrypted(target, { keys });
      expect(await copy.getRun("in-flight-1")).toEqual(await saver.getRun("in-flight-1"));
      const { encryptedReview, effects } = createSampleApp(api, target);
      for (const threadId of ["eu", "encrypted"])
        expect(await encryptedReview.invoke(resume("sure"), { threadId })).toEqual(published);
      expect(effects).toEqual(["publish", "publish"]);
    });

  test("shows the same histories and run records", async () => {
    await expectSameHistories(api, saver, fixture);
  });

  test("finds its runs and threads in searches", async () => {
    const data = openDataApi(saver, { region });
    const { graph, createdAtMs } = (await saver.getRun("in-flight-1"))!.spec;
    const { runs } = await data.searchRuns({ graph: graph.name, sinceMs: createdAtMs });
    expect(runs.map(({ runId }) => runId)).toContain("in-flight-1");
    const { threads } = await data.searchThreads({ statuses: ["busy"] });
    expect(threads).toContainEqual(expect.objectContaining({ threadId: "in-flight", graph: graph.name, createdAtMs }));
  });

  test("finishes an in-flight run without repeating finished tasks", async () => {
    const { log } = await app.fanOut.invoke({ log: [] }, { threadId: "in-flight", runId: "in-flight-1" });
    expect(log).toEqual(["plan", "fast", "slow a", "join"]);
    expect(app.effects).toEqual(["slow a", "join"]);
    expect((await saver.getRun("in-flight-1"))?.state).toMatchObject({ status: "succeeded", attempt: 2 });
  });

  test("imports and resumes an exported thread", async () => {
    await api.importThread(saver, fixture.exportedThread, { threadId: "imported" });
    expect(await app.review.invoke(resume("sure"), { threadId: "imported" })).toEqual(published);
    expect(app.effects).toEqual(["publish"]);
  });

  testInterruptedThreads(isSampled);
});

test.each(releases)("a saver written against %s is told to implement waits", async (release) => {
  const released = {} as Pick<typeof api, "MemorySaver">;
  compileFunction(readFixture(release, "memory-saver.js.gz"), ["exports", "InstalledError"])(
    released,
    api.AgentmaticError,
  );
  const custom = Object.assign(new released.MemorySaver({ region }), { kind: "custom", shared: true });
  const invoke = async () =>
    api.entrypoint({ name: "echo", checkpointer: custom }, (text: string) => text).invoke("hi", { threadId: "t" });
  for (const use of [invoke, () => setUpStore(custom), () => migrate(custom)])
    await expect(use()).rejects.toMatchObject({ details: { reason: "saver-lacks-waits" } });
});

describe("a custom saver", () => {
  beforeAll(async () => {
    const memory = new api.MemorySaver({ region });
    const identity = { ...(await memory.identity()), format: 1 };
    saver = Object.assign(memory, { kind: "custom", shared: true, identity: async () => identity });
    // Earlier releases stored their runs without a format.
    await admitRun(saver);
    await expect(writeInterruptedThreads(api, saver)).rejects.toMatchObject({ details: { reason: "older-format" } });
    await migrate(saver);
    await writeInterruptedThreads(api, saver);
  });

  test.each(releases)("receives documents with the field names of %s", async (release) => {
    const { documentFields } = JSON.parse(readFixture(release, "sqlite.json.gz")) as StoreFixture;
    expect(await listDocumentFields(saver)).toEqual(expect.arrayContaining(documentFields));
  });

  testInterruptedThreads();
});

function testInterruptedThreads(usesCluster = true): void {
  test("resumes an agent that waits for a tool approval", async () => {
    const result = await app.agent.invoke(resume(true), { threadId: "agent" });
    expect(result).toMatchObject({ text: "Refunded.", messages: { length: 6 } });
    expect(app.effects).toEqual(["refund 7"]);
  });

  test("resumes a subgraph under its thread's residency rule", async () => {
    expect(await app.review.invoke(resume("sure"), { threadId: "eu", runId: "eu-3" })).toEqual(published);
    expect(app.effects).toEqual(["publish"]);
    const abroad = new api.MemorySaver({ region: "us-east-1" });
    await expect(api.copyThread(saver, "eu", { to: abroad })).rejects.toMatchObject({ code: "ResidencyViolation" });
  });

  test("resumes an encrypted and compressed thread", async () => {
    expect(await app.encryptedReview.invoke(resume("sure"), { threadId: "encrypted" })).toEqual(published);
    expect(app.effects).toEqual(["publish"]);
  });

  test("resumes an entrypoint", async () => {
    expect(await app.essay.invoke(resume("yes"), { threadId: "functional" })).toBe("cats: yes");
    expect(app.effects).toEqual([]);
  });

  test("resumes a LangGraph.js thread", async () => {
    const result = await app.langgraphGraph.invoke(new LangGraphCommand({ resume: "Ada" }), {
      configurable: { thread_id: "langgraph" },
    });
    await app.langgraphSaver.release();
    expect(result).toEqual({ text: "hello Ada" });
  });

  if (!usesCluster) return;
  test("lists schedules and resumes a thread on a cluster", async () => {
    await using cluster = await startCluster(api, saver, app);
    expect(await cluster.runs.schedules()).toMatchObject([{ ...schedule, nextMs: schedule.atMs }]);
    for (const status of ["interrupted", "succeeded"]) {
      const { runId } = await cluster.runs.resume({ threadId: "cluster", answer: "yes" });
      await cluster.runs.wait(runId);
      expect(await cluster.runs.get(runId)).toMatchObject({ status });
    }
    expect(app.effects).toEqual(["publish"]);
  });
}
