import postgres from "postgres";
import { describe, expect, onTestFinished, test } from "vitest";
import { PostgresSaver } from "../../../adapters/postgres/mod.ts";
import { MemorySaver } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import { metadataTerms } from "../../../src/run/request/metadata.ts";
import { encodeThreadRecord } from "../../../src/run/store/thread-record.ts";
import { DocumentBackedStore } from "../../../src/storage/long-term-store/document-backed-store.ts";
import { encodeItemRecord, itemKey } from "../../../src/storage/long-term-store/item-record.ts";
import { encrypted, KeyRing, longTermStore, RegionalSaver } from "../../../src/storage/savers.ts";
import { scanningIndex } from "../../../src/storage/search/scanning-index.ts";
import { openDataApi, seedRun } from "../../support/data-api.ts";
import { createDatabase, startPostgres } from "../../support/postgres.ts";
import { harness as postgresHarness } from "../conformance/postgres.ts";
import { harness as sqliteHarness } from "../conformance/sqlite.ts";
import { expectSemanticSearch } from "./expect-semantic-search.ts";

const [oldKey, newKey] = ["a", "b"].map((id) => `${id}:${btoa(id.repeat(32))}`) as [string, string];

describe.each([sqliteHarness, postgresHarness])("$name", (harness) => {
  async function createContext() {
    const context = await harness.create();
    onTestFinished(() => context.dispose());
    return context;
  }

  test("agrees with a scan for both rare and common filters", async () => {
    const [saver, reference] = [await (await createContext()).open(), new MemorySaver()];
    const seedThread = async (n: number) => {
      const threadId = `${n % 23 ? "big" : "small"}/t${n}`;
      const metadata = { common: n % 19 > 0 };
      const atMs = (n * 7) % 400;
      const run = { threadId, atMs, metadata, graph: n % 17 ? "chat" : "rare" };
      const record = encodeThreadRecord(threadId, { metadata, createdAtMs: atMs, updatedAtMs: atMs });
      for (const store of [saver, reference]) {
        if (n % 5 === 0) await seedRun(store, { ...run, runId: `first${n}` });
        if (n % 29)
          await seedRun(store, {
            ...run,
            runId: `r${9_999 - n}`,
            atMs: atMs + 3,
            status: n % 13 ? "queued" : "failed",
          });
        if (n % 11) await store.putDocument({ ...record, version: "1", expected: null });
      }
    };
    for (let start = 0; start < 1_250; start += 50)
      await Promise.all(Array.from({ length: 50 }, (_, n) => seedThread(start + n)));

    const common = { graph: "chat", tenantPrefix: "big/", terms: metadataTerms({ common: true }) };
    const rare = { graph: "rare", tenantPrefix: "small/", terms: metadataTerms({ common: false }) };
    const single = [common, rare].flatMap((filter) =>
      Object.entries(filter).map((entry) => Object.fromEntries([entry])),
    );
    const filters = [{}, { sinceMs: 390 }, ...single, common, { ...common, graph: "rare" }];
    const searches = [
      ...[...filters, { statuses: ["queued"] }, { statuses: ["failed"] }].map((filter) => ["runs", filter] as const),
      ...[...filters, { statuses: ["busy"] }, { statuses: ["error"] }, { statuses: ["idle"] }].map(
        (filter) => ["threads", filter] as const,
      ),
    ];
    for (const [subject, filter] of searches) {
      const query = { terms: [], ...(filter as object), limit: 20 };
      const expected = await scanningIndex(reference)[subject]({ ...query, limit: 40 });
      const first = await saver.searchIndex![subject](query);
      const second = await saver.searchIndex![subject]({ ...query, after: first.at(-1) });
      expect(first).toHaveLength(20);
      expect([...first, ...second], `${subject} ${JSON.stringify(filter)}`).toEqual(expected);
    }
  }, 180_000);

  test("hides encrypted metadata from the store, and finds it after a key rotation", async () => {
    const plain = await (await createContext()).open();
    const metadata = { patient: "Lovelace" };
    const savers = [oldKey, `${newKey},${oldKey}`].map((ring) => encrypted(plain, { keys: KeyRing.parse(ring) }));
    for (const [atMs, saver] of savers.entries()) {
      await seedRun(saver, { runId: `r${atMs}`, atMs, metadata });
      await openDataApi(saver).createThread({ metadata });
    }
    expect((await openDataApi(savers[1]!).searchRuns({ metadata })).runs).toHaveLength(2);
    expect((await openDataApi(savers[1]!).searchThreads({ metadata })).threads).toHaveLength(2);
    expect(JSON.stringify(await plain.getRun("r0"))).not.toContain("Lovelace");
    expect(await openDataApi(plain).searchRuns({ metadata })).toEqual({ runs: [] });
    expect(await openDataApi(plain).searchThreads({ metadata })).toEqual({ threads: [] });
  });

  test("merges searches across zones, and keeps items in their zone", async () => {
    const context = await createContext();
    const [eu, us] = [await context.open({ store: "eu", zone: "eu" }), await context.open({ store: "us", zone: "us" })];
    const saver = new RegionalSaver({ eu, us });
    const data = openDataApi(saver);
    for (const [atMs, runId] of ["eu::acme/a", "us::acme/b", "eu::c"].entries()) await seedRun(saver, { runId, atMs });
    expect((await data.searchRuns({ tenant: "acme" })).runs).toMatchObject([
      { runId: "us::acme/b" },
      { runId: "eu::acme/a" },
    ]);
    await longTermStore(saver, { zone: "eu" }).put(["n"], "k", {});
    expect(await longTermStore(eu).search([])).toHaveLength(1);
    expect(await longTermStore(us).search([])).toEqual([]);
    await expect(data.searchItems({})).rejects.toMatchObject({ code: "ResidencyViolation" });
    await expect(openDataApi(us).createThread({ threadId: "eu::t" })).rejects.toMatchObject({
      code: "ResidencyViolation",
    });
  });
});

test("semantic search ranks alike with and without pgvector, and keeps an encrypted store's vectors inside its items", async () => {
  const server = await startPostgres("pgvector");
  const sql = postgres(server.url, { max: 1 });
  await sql.unsafe("CREATE ROLE app LOGIN PASSWORD 'app'; GRANT CREATE ON DATABASE postgres TO app");
  const savers: PostgresSaver[] = [];
  onTestFinished(() => Promise.all([...savers.map((saver) => saver.close()), sql.end()]).then(server.stop));
  const open = async (schema: string) => {
    const saver = new PostgresSaver({ url: server.url.replace(/\/\/.*@/, "//app:app@"), schema });
    savers.push(saver);
    await saver.setup();
    return saver;
  };
  await expectSemanticSearch(await open("plain"));
  await sql.unsafe("CREATE SCHEMA extensions AUTHORIZATION app; CREATE EXTENSION vector SCHEMA extensions");
  await expectSemanticSearch(await open("vectors"));
  await expectSemanticSearch(encrypted(await open("secret"), { keys: KeyRing.parse(oldKey) }));
  expect(await sql.unsafe("SELECT key FROM secret.documents WHERE embedding IS NOT NULL")).toHaveLength(0);
}, 300_000);

test("an edit never sends an item of an earlier release to the embedding model", async () => {
  const saver = new PostgresSaver({ url: await createDatabase() });
  onTestFinished(() => saver.close());
  await saver.setup();
  const items = new DocumentBackedStore(saver, { ports: systemPorts, allows: () => true });
  for (const [key, embedding] of Object.entries({ indexed: [1, 0], unindexed: null })) {
    const item = { namespace: ["n"], key, value: { text: "old" }, createdAtMs: 1, updatedAtMs: 1 };
    const document = { key: itemKey("", "", ["n"], key), version: key, expected: null, embedding };
    await saver.putDocument({ ...document, value: encodeItemRecord({ item }) });
  }
  const edit = (key: string) => items.putItem({ namespace: ["n"], key, value: { text: key }, reembed: true });
  await expect(edit("indexed")).rejects.toThrow("which of its fields are indexed");
  await edit("unindexed");
  const sent: string[] = [];
  const embed = async (texts: string[]) => {
    sent.push(...texts);
    return texts.map(() => [0, 1]);
  };
  const store = longTermStore(saver, { index: { embed, fields: ["text"] } });
  expect(await store.search([], { query: "query" })).toMatchObject([{ key: "indexed", score: 0 }]);
  expect(sent).toEqual(["query"]);
});
