/** Thread searches that Postgres and SQLite filter, sort, count and page. */
import { Auth } from "@langchain/langgraph-sdk/auth";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { ClusterConfig, langGraphFetch } from "../../../adapters/cluster/mod.ts";
import { Annotation, MemorySaver, type Saver, START, StateGraph } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import type { JsonObject } from "../../../src/run/request/json-types.ts";
import { metadataTerms } from "../../../src/run/request/metadata.ts";
import { encodeThreadRecord, temporaryKey } from "../../../src/run/store/thread-record.ts";
import { encrypted, KeyRing } from "../../../src/storage/savers.ts";
import { runMigrationSteps } from "../../../src/upgrade/run-migration-steps.ts";
import { seedRun } from "../../support/data-api.ts";
import { refusingAddress } from "../../support/network/unreachable.ts";
import { expectWarnings } from "../../support/warnings.ts";
import { harness as postgres } from "../conformance/postgres.ts";
import { harness as sqlite } from "../conformance/sqlite.ts";
import { connect } from "./test-cluster.ts";

expectWarnings("Cannot connect to worker");

const [oldKey, newKey] = ["a", "b"].map((id) => `${id}:${btoa(id.repeat(32))}`) as [string, string];
const auth = new Auth()
  .authenticate(({ headers }) => ({ identity: headers.get("x-user")!, permissions: [] }))
  .on("threads", ({ user }) => user.identity === "admin" || { members: { $contains: user.identity } });

const graph = new StateGraph({ n: Annotation<number>() })
  .addNode("a", () => ({}))
  .addEdge(START, "a")
  .compile({ name: "g" });

function serve(saver: Saver) {
  const cluster = new ClusterConfig({ topology: "coordinator-worker", workers: [refusingAddress] });
  onTestFinished(() => cluster.close());
  const handler = langGraphFetch(cluster.coordinator(saver), { graphs: [graph], basePath: "/api", auth });
  const api = connect("http://localhost/api", (url, init) => handler(new Request(url, init)));
  return (user: string) => api.client({ "x-user": user });
}

function putRecord(saver: Saver, id: string, metadata: JsonObject, createdAtMs: number, updatedAtMs = createdAtMs) {
  return saver.putDocument({
    ...encodeThreadRecord(id, { metadata, createdAtMs, updatedAtMs }),
    version: "1",
    expected: null,
  });
}

/** No two threads have the same time. Some lack a record or a run, and either may be the later. One is a child run's. */
async function seedThread(saver: Saver, n: number): Promise<void> {
  const threadId = `${n % 97 ? "" : "tenant/"}t${n}${{ 42: "~c0123456789ab-0", 43: "~conversations-1" }[n] ?? ""}`;
  const at = (factor: number) => ((n * factor) % 1_201) * 10;
  const metadata = { members: n % 25 ? ["bo"] : ["bo", "ada"], ...(n % 41 === 0 && { [temporaryKey]: true }) };
  if (n % 21) await putRecord(saver, threadId, metadata, at(7), 20_000 + at(11));
  if (n % 14 === 0) await seedRun(saver, { runId: `first${n}`, threadId, atMs: at(7) + 1 });
  if (n % 7 === 0)
    await seedRun(saver, {
      runId: `last${n}`,
      threadId,
      atMs: 20_001 + at(13),
      status: n % 5 ? "succeeded" : "failed",
    });
}

describe.each([sqlite, postgres])("$name", (harness) => {
  async function openSaver(): Promise<Saver> {
    const context = await harness.create();
    onTestFinished(() => context.dispose());
    return await context.open();
  }

  test("agrees with a scan, and loads only the page", async () => {
    const [saver, reference] = [await openSaver(), new MemorySaver()];
    // Ada's threads are sorted, and the other users' are read in order.
    Object.assign(saver.searchIndex!.lister!, { maxCandidates: 1_000 });
    for (const store of [saver, reference])
      await Promise.all(Array.from({ length: 1_100 }, (_, n) => seedThread(store, n)));
    const [as, scanAs] = [serve(saver), serve(reference)];
    const all = [];
    for (const offset of [0, 1_000]) all.push(...(await scanAs("admin").threads.search({ offset, limit: 1_000 })));
    const reads = vi.spyOn(saver, "getDocument");
    for (const user of ["ada", "bo", "admin"]) {
      const { threads } = as(user);
      const visible = all.filter(
        ({ metadata }) => user === "admin" || (metadata?.members as string[] | undefined)?.includes(user),
      );
      expect(await threads.count()).toBe(visible.length);
      for (const sortBy of ["created_at", "updated_at", "thread_id", "status"] as const) {
        const ascending = visible.toSorted((a, b) =>
          `${a[sortBy]} ${a.thread_id}` < `${b[sortBy]} ${b.thread_id}` ? -1 : 1,
        );
        for (const [sortOrder, expected] of [
          ["asc", ascending],
          ["desc", ascending.toReversed()],
        ] as const) {
          reads.mockClear();
          expect(
            await threads.search({ sortBy, sortOrder, offset: 15, limit: 20 }),
            `${user} ${sortBy} ${sortOrder}`,
          ).toEqual(expected.slice(15, 35));
          expect(reads.mock.calls.filter(([key]) => key.startsWith("thread/"))).toHaveLength(21);
        }
      }
      for (const status of ["idle", "error", "busy"] as const) {
        const expected = visible.filter((thread) => thread.status === status);
        expect(await threads.count({ status })).toBe(expected.length);
        expect(await threads.search({ status, offset: 1 })).toEqual(expected.slice(1, 11));
      }
    }
  }, 180_000);

  test("finds members under every encryption key", async () => {
    const plain = await openSaver();
    const [before, after] = [oldKey, `${newKey},${oldKey}`].map((ring) =>
      encrypted(plain, { keys: KeyRing.parse(ring) }),
    );
    const metadata = { members: ["ada"] };
    await putRecord(before!, "old-key", metadata, 1);
    await putRecord(after!, "new-key", metadata, 2);
    await putRecord(after!, "shared-later", { members: [] }, 0);
    const { threads } = serve(after!)("ada");
    expect(await threads.count()).toBe(2);
    // Many matches are counted by another statement, which must also require all terms.
    Object.assign(plain.searchIndex!.lister!, { maxCandidates: 1 });
    expect(await threads.count()).toBe(2);
    expect(await threads.count({ metadata })).toBe(2);
    expect(await threads.count({ metadata: { members: [] } })).toBe(0);
  });

  test("lists a record of 0.2 once the migration has indexed it", async () => {
    const plain = await openSaver();
    const [before, after] = [oldKey, `${newKey},${oldKey}`].map((ring) =>
      encrypted(plain, { keys: KeyRing.parse(ring) }),
    );
    const metadata = { members: ["ada"] };
    await putRecord(after!, "new", metadata, 2);
    await before!.putDocument({
      ...encodeThreadRecord("old", { metadata, createdAtMs: 0, updatedAtMs: 3 }),
      index: { createdAtMs: 0, terms: metadataTerms(metadata) },
      version: "1",
      expected: null,
    });
    const listOutdated = () => plain.searchIndex!.lister!.outdated("", 1);
    expect(await listOutdated()).toEqual(["old"]);
    await runMigrationSteps({ saver: after!, ports: systemPorts, graphs: new Map() });
    expect(await listOutdated()).toEqual([]);
    const listed = await serve(after!)("ada").threads.search({ sortBy: "updated_at" });
    expect(listed.map(({ thread_id }) => thread_id)).toEqual(["old", "new"]);
  });

  test("counts and lists a user's threads with a delayed run as busy", async () => {
    const saver = await openSaver();
    const as = serve(saver);
    for (const [n, id] of ["idle", "delayed", "failed", "queued"].entries())
      await putRecord(saver, id, { members: ["ada"] }, n);
    await putRecord(saver, "other", { members: ["bo"] }, 5);
    for (const status of ["failed", "queued"] as const) await seedRun(saver, { runId: status, atMs: 9, status });
    for (const id of ["delayed", "failed", "queued", "other"])
      await as("admin").runs.create(id, "g", { input: { n: 1 }, afterSeconds: 3_600 });
    const { threads } = as("ada");
    for (const [status, ids] of [
      ["busy", ["queued", "failed", "delayed"]],
      ["idle", ["idle"]],
      ["error", []],
    ] as const) {
      expect((await threads.search({ status })).map(({ thread_id }) => thread_id)).toEqual(ids);
      expect(await threads.count({ status })).toBe(ids.length);
    }
  });

  test("cancels all of a user's runs without loading another's", async () => {
    const saver = await openSaver();
    for (const user of ["ada", "bo"]) {
      await putRecord(saver, user, { members: [user], [temporaryKey]: true }, 1);
      await seedRun(saver, { runId: user, atMs: 1, status: "queued" });
    }
    const reads = vi.spyOn(saver, "getRun");
    await serve(saver)("ada").runs.cancelMany({ status: "all" });
    expect(reads).not.toHaveBeenCalledWith("bo");
    expect((await saver.getRun("ada"))?.state.status).toBe("cancelled");
  });
});
