/** Semantic search of prefixes that one statement cannot scan, compared with a ranking in JavaScript. */
import postgres from "postgres";
import { afterAll, expect, onTestFinished, test } from "vitest";
import { RetryingClient } from "../../../adapters/postgres/connection/retrying-client.ts";
import { sessionMode } from "../../../adapters/postgres/connection/session-mode.ts";
import { PostgresSaver } from "../../../adapters/postgres/mod.ts";
import { NearestSearch } from "../../../adapters/postgres/operations/nearest-search.ts";
import { AgentmaticError } from "../../../src/errors.ts";
import { type Logger, systemPorts } from "../../../src/ports.ts";
import { DocumentBackedStore } from "../../../src/storage/long-term-store/document-backed-store.ts";
import { bestSimilarity, encodeVector } from "../../../src/storage/long-term-store/item-vectors.ts";
import { invalidField } from "../../support/error-matchers.ts";
import { startPostgres } from "../../support/postgres.ts";
import { replayable } from "../../support/seed.ts";
import { until } from "../../support/wait.ts";

type Items = ReadonlyMap<string, readonly number[][]>;

const dimensions = 6;
const server = await startPostgres("pgvector");
const sql = postgres(server.url, { max: 1, onnotice: () => {} });
await sql`CREATE DATABASE plain`;
await sql`CREATE ROLE app LOGIN PASSWORD 'app'`;
await sql`GRANT CREATE ON DATABASE plain TO app`;
await sql.unsafe("CREATE SCHEMA extensions; CREATE EXTENSION vector SCHEMA extensions");
afterAll(() => sql.end().then(server.stop));
/** Its role may not enable pgvector. */
const plainUrl = server.url.replace(/\/\/.*@([^/]*).*/, "//app:app@$1/plain");

test.each([
  ["plain", plainUrl],
  ["pgvector", server.url],
])("a %s scan ranks across chunks, and shrinks those that time out", (name, url) =>
  replayable(async (random) => {
    const { client, insert, search } = await openStore(url, name);
    const items = randomItems(random, "a/", 5_200);
    await insert(new Map([...items, ...randomItems(random, "a0/", 20), ["a/other-model", [[1, 2]]]]));
    const embedding = randomVector(random);
    for (const [offset, limit] of [
      [0, 10],
      [5_190, 1_000],
    ] as const) {
      const found = await search().rank({ keyPrefix: "a/", embedding, offset, limit });
      expect(found).toEqual(rank(items, embedding).slice(offset, offset + limit));
    }

    const run = client.run.bind(client);
    const timeout = new AgentmaticError("DeadlineExceeded", "timed out", { details: { sqlstate: "57014" } });
    const failChunksOver = (size: number) => {
      client.run = (text, values) => (Number(values[4]) > size ? Promise.reject(timeout) : run(text, values));
    };
    const query = { keyPrefix: "a/", embedding, offset: 0, limit: 10 };
    failChunksOver(700);
    expect(await search().rank(query)).toEqual(rank(items, embedding).slice(0, 10));
    failChunksOver(0);
    await expect(search().rank(query)).rejects.toBe(timeout);
  }),
);

test("a large prefix gets an HNSW index, which small prefixes and long rankings do not use", () =>
  replayable(async (random) => {
    const { client, insert, search } = await openStore(server.url, "indexed");
    const [large, small] = [randomItems(random, "large/", 1_500), randomItems(random, "small/", 1_100)];
    await insert(new Map([...large, ...small]));
    const nearest = search({ maxExactValues: 1_200 * dimensions });
    const run = client.run.bind(client);
    const indexSearches: string[] = [];
    client.run = (text, values) => {
      if (text.includes("hnsw.ef_search")) indexSearches.push(text);
      return run(text, values);
    };
    const expectRanking = async (keyPrefix: string, items: Items, limit: number) => {
      const embedding = randomVector(random);
      const found = await nearest.rank({ keyPrefix, embedding, offset: 0, limit });
      expect(found).toEqual(rank(items, embedding).slice(0, limit));
    };
    const hasIndex = async () =>
      (await sql`SELECT FROM pg_index WHERE indexrelid = to_regclass('indexed.documents_nearest_6') AND indisvalid`)
        .length > 0;

    await expectRanking("small/", small, 10);
    expect(await hasIndex()).toBe(false);
    await expectRanking("large/", large, 10);
    await until(hasIndex, { what: "the index" });
    // Values outside the range of half precision, and other lengths, must not make a write fail.
    const added = new Map([
      ["large/huge", [[3e38, 1, 1, 1, 1, 1]]],
      ["large/zero", [[0, 0, 0, 0, 0, 0]]],
    ]);
    await insert(new Map([...added, ["large/other-model", [[1, 2]]]]));
    for (const key of added.keys()) await sql`DELETE FROM indexed.documents WHERE key = ${key}`;
    for (let n = 0; n < 5; n++) await expectRanking("large/", large, 10);

    const statement = indexSearches.splice(0).at(-1)!;
    const plan = await sql.unsafe(statement.replace("SELECT key", "EXPLAIN SELECT key"));
    expect(JSON.stringify(plan)).toContain("Index Scan using documents_nearest_6");
    await expectRanking("small/", small, 10);
    await expectRanking("large/", large, 1_400);
    expect(indexSearches).toEqual([]);
  }));

test("behind a pooler, logs the SQL that builds the index", () =>
  replayable(async (random) => {
    const { insert, search } = await openStore(server.url, "pooled", true);
    await insert(randomItems(random, "a/", 20));
    const logged: string[] = [];
    const logger: Logger = { log: (_level, _message, fields) => void logged.push(String(fields?.sql)) };
    const nearest = search({ maxExactValues: dimensions, logger });
    const query = { keyPrefix: "a/", embedding: randomVector(random), offset: 0, limit: 5 };
    const before = [await nearest.rank(query), await nearest.rank(query)];
    expect(logged).toHaveLength(1);
    for (const statement of logged[0]!.split(";").slice(0, -1)) await sql.unsafe(statement);
    expect(await sql`SELECT FROM pg_indexes WHERE schemaname = 'pooled' AND indexdef LIKE '%hnsw%'`).toHaveLength(1);
    // The index has too few items to fill a page, which proves nothing about the rest.
    expect([await nearest.rank(query), await nearest.rank(query)]).toEqual(before);
  }));

test("a filter reaches items below the first thousand, and a scan stops at 250,000", async () => {
  const { saver, client } = await openStore(plainUrl, "filtered");
  const store = new DocumentBackedStore(saver, { ports: systemPorts, allows: () => true });
  await store.putItem({ namespace: ["n"], key: "near", value: { wanted: false }, embedding: [1] });
  await store.putItem({ namespace: ["n"], key: "far", value: { wanted: true }, embedding: [-1] });
  const copyNearItem = (from: number, to: number) =>
    client.run(
      `INSERT INTO filtered.documents (key, document_version, value, embedding) SELECT key || n, document_version, value, embedding
        FROM (SELECT * FROM filtered.documents WHERE embedding = '{1}' ORDER BY key LIMIT 1) d, generate_series(${from}, ${to}) n`,
      [],
    );
  const search = () => store.searchItems({ prefix: ["n"], embedding: [1], filter: { wanted: true } });
  await copyNearItem(1, 1_000);
  expect(await search()).toMatchObject([{ key: "far", score: -1 }]);
  await copyNearItem(1_001, 250_000);
  await expect(search()).rejects.toEqual(invalidField("prefix"));
});

async function openStore(url: string, name: string, pooler = false) {
  const saver = new PostgresSaver({ url, schema: name });
  const client = new RetryingClient({
    ...{ url, sql: undefined, isShared: false, connections: 2, adaptsPoolSize: false, maxQueued: 10, driver: {} },
    ...{ mode: sessionMode({ statementTimeoutMs: 0 }, pooler), ports: systemPorts },
  });
  onTestFinished(async () => void (await Promise.all([saver.close(), client.close()])));
  await saver.setup();
  const literal = (vectors: readonly number[][]) =>
    JSON.stringify(vectors.length === 1 ? vectors[0] : vectors)
      .replaceAll("[", "{")
      .replaceAll("]", "}");
  return {
    saver,
    client,
    insert(items: Items) {
      const rows = [...items].map(([key, vectors]) => `('${key}', '1', '', '${literal(vectors)}')`);
      return client.run(`INSERT INTO ${name}.documents (key, document_version, value, embedding) VALUES ${rows}`, []);
    },
    search: (options = {}) => new NearestSearch({ client, name, logger: systemPorts.logger, ...options }),
  };
}

/** Every tenth item has several vectors. */
function randomItems(random: () => number, prefix: string, count: number): Items {
  const vectors = (at: number) => Array.from({ length: at % 10 === 0 ? 3 : 1 }, () => randomVector(random));
  return new Map(Array.from({ length: count }, (_, at) => [`${prefix}${at}`, vectors(at)]));
}

function randomVector(random: () => number): number[] {
  return Array.from({ length: dimensions }, () => Math.fround(random() - 0.5));
}

/** Rounding may swap items whose scores are nearly equal. */
function rank(items: Items, query: readonly number[]) {
  const scored = [...items].map(([key, vectors]) => ({
    key,
    score: bestSimilarity(query, vectors.map(encodeVector))!,
  }));
  scored.sort((a, b) => b.score - a.score);
  return scored.map(({ score }, at) => {
    const tied = scored.slice(Math.max(0, at - 3), at + 4).filter((other) => Math.abs(other.score - score) < 1e-6);
    return { key: expect.toBeOneOf(tied.map(({ key }) => key)), score: expect.closeTo(score, 5) };
  });
}
