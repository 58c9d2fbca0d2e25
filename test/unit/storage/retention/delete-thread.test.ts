import { expect, test, vi } from "vitest";
import { Annotation, MemorySaver, type Saver, START, StateGraph } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import type { DocumentKey } from "../../../../src/run/store/collections.ts";
import { DocumentCollection } from "../../../../src/scheduler/documents/document-collection.ts";
import { collectionPolicies } from "../../../../src/storage/retention/collections/collection-policies.ts";
import type { CollectionPolicy } from "../../../../src/storage/retention/collections/collection-policy.ts";
import { ownedCollections } from "../../../../src/storage/retention/collections/declared-documents.ts";
import { finishThreadDeletions, ThreadDeletion } from "../../../../src/storage/retention/deletion/delete-thread.ts";
import { deleteThread, erase, RegionalSaver, ThreadExpiry } from "../../../../src/storage/savers.ts";
import { runMigrationSteps } from "../../../../src/upgrade/run-migration-steps.ts";
import { openDataApi, portsAt, seedRun } from "../../../support/data-api.ts";
import { startCluster } from "../../server/runs-service/eu-cluster.ts";

// @ts-expect-error: A write needs a declared collection.
"undeclared/1" satisfies DocumentKey;
// @ts-expect-error: Every collection needs a policy.
({ ...collectionPolicies, webhook: undefined }) satisfies typeof collectionPolicies;
// @ts-expect-error: A policy must cover export.
({ owner: "run", deletion: "keep", expiry: "keep", describe: () => ({}) }) satisfies CollectionPolicy;

const region = "eu-west-1";
const dayMs = 86_400_000;
const kept = ["evidence/r", "residency/t"];
const compile = (checkpointer: Saver) =>
  new StateGraph({ text: Annotation<string>() })
    .addNode("work", () => ({}))
    .addEdge(START, "work")
    .compile({ checkpointer, region });
const expire = (saver: Saver) =>
  new ThreadExpiry(saver, { ttlMs: dayMs, ports: portsAt(() => Date.now() + 2 * dayMs) }).sweep();
const remove = (saver: Saver) => new ThreadDeletion(saver, "t", { includesCompanion: true }).run();

async function createThread(nextMs = Number.MAX_SAFE_INTEGER): Promise<Saver> {
  const saver = new MemorySaver({ region });
  const graph = compile(saver);
  await openDataApi(saver, { region }).createThread({ threadId: "t" });
  await graph.invoke({}, { threadId: "t", runId: "r", user: "mia", residency: "eu" });
  await graph.signal("t", "unread");
  await seedRun(saver, { runId: "lg/r", threadId: "lg/t", atMs: Date.now() });
  await new DocumentCollection(saver, systemPorts, "schedule").put("s", { nextMs, run: { threadId: "t" } }, null);
  for (const name of ["webhook", "report"] as const)
    await new DocumentCollection(saver, systemPorts, name).put("r", {}, null);
  return saver;
}

async function contentsOf(saver: Saver): Promise<string[]> {
  const pages = await Promise.all(ownedCollections().map(({ prefix }) => saver.listDocuments({ prefix, limit: 10 })));
  const runs = await saver.listRuns({ limit: 10 });
  const mail = (await saver.waits.listThreadsWithMail({ limit: 10 })).map((threadId) => `signal/${threadId}`);
  return [...pages.flat().map(({ key }) => key), ...runs.map(({ spec }) => spec.runId), ...mail].sort();
}

/** Runs `action` on a new thread once for each of its store calls, which fails together with all later ones. */
async function* afterEachCrash(action: (saver: Saver) => Promise<unknown>): AsyncGenerator<Saver> {
  for (let crashPoint = 0, left = -1; left < 0; crashPoint++) {
    const saver = await createThread();
    left = crashPoint;
    const crashing = new Proxy(saver, {
      get(target, name) {
        const value: unknown = Reflect.get(target, name, target);
        if (typeof value !== "function") return value;
        return (...args: unknown[]) => (--left < 0 ? Promise.reject(new Error("crash")) : value.apply(target, args));
      },
    });
    await action(crashing).catch((thrown) => expect(thrown.message).toBe("crash"));
    yield saver;
  }
}

test.each([
  ["deletion", remove, kept],
  ["expiry", expire, kept],
  ["erasure", (saver: Saver) => erase(saver, { user: "mia" }), []],
])("repeating %s completes it after a crash at any store call", async (_, action, remaining) => {
  for await (const saver of afterEachCrash(action)) {
    await action(saver);
    expect(await contentsOf(saver)).toEqual(remaining);
  }
});

test("another process finishes a crashed deletion, or leaves the thread's state whole", async () => {
  for await (const saver of afterEachCrash(remove)) {
    await finishThreadDeletions(saver, Date.now() + dayMs);
    const whole = expect.arrayContaining(["r", "lg/r", "thread/t", "signal/t"]);
    expect(await contentsOf(saver)).toEqual((await saver.head("t")) ? whole : kept);
  }
});

test("erasure finds whatever a crashed deletion left", async () => {
  for await (const saver of afterEachCrash(remove)) {
    await erase(saver, { user: "mia" });
    expect(await contentsOf(saver)).toEqual([]);
  }
});

test("a crashed deletion never takes a later run with it", async () => {
  for await (const saver of afterEachCrash(remove)) {
    await compile(saver).invoke({}, { threadId: "t", runId: "later" });
    await finishThreadDeletions(saver, Date.now() + dayMs);
    expect(await contentsOf(saver)).toContain("later");
  }
});

test("a busy thread loses nothing", async () => {
  const saver = await createThread();
  await seedRun(saver, { runId: "busy", threadId: "t", atMs: 0, status: "queued" });
  const before = await contentsOf(saver);
  await expect(deleteThread(saver, "t")).rejects.toMatchObject({ code: "ThreadBusy" });
  expect(await contentsOf(saver)).toEqual(before);
});

test("a thread with a pending schedule does not expire", async () => {
  const saver = await createThread(Date.now() + 9 * dayMs);
  const before = await contentsOf(saver);
  expect(await expire(saver)).toBe(0);
  expect(await contentsOf(saver)).toEqual(before);
});

test("the runs API deletes a thread's schedules, including migrated ones, and no others", async () => {
  await using stack = new AsyncDisposableStack();
  const { runs, saver } = await startCluster(stack);
  const put = (scheduleId: string, threadId: string) =>
    runs.putSchedule({ scheduleId, cron: "0 0 1 1 *", run: { graph: "g", threadId } });
  await put("moved", "t");
  await put("moved", "other");
  const value = Buffer.from(JSON.stringify({ format: 1, value: { ...(await put("cron", "t")), scheduleId: "old" } }));
  await saver.putDocument({ key: "schedule/old", version: "1", expected: null, value });
  await runMigrationSteps({ saver, ports: systemPorts, graphs: new Map() });
  await runs.deleteThread({ threadId: "t" });
  expect(await runs.schedules()).toMatchObject([{ scheduleId: "moved" }]);
});

test("index entries stay in their document's zone", async () => {
  const [eu, us] = [new MemorySaver({ zone: "eu" }), new MemorySaver({ zone: "us" })];
  const saver = new RegionalSaver({ eu, us });
  const foreignWrites = vi.spyOn(us, "putDocument");
  await new DocumentCollection(saver, systemPorts, "schedule").put(
    "eu::s",
    { nextMs: 1, run: { threadId: "eu::t" } },
    null,
  );
  await deleteThread(saver, "eu::t");
  for (const prefix of ["schedule/", "due/", "link/"]) expect(await eu.listDocuments({ prefix, limit: 1 })).toEqual([]);
  expect(foreignWrites).not.toHaveBeenCalled();
});
