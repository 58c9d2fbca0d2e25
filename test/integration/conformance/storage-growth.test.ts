// Measures stored bytes and commit sizes for a list that grows by 1 KiB in each of 500 steps.
import { randomBytes } from "node:crypto";
import { mkdtemp, rm, stat } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { ListObjectsV2Command } from "@aws-sdk/client-s3";
import { expect, onTestFinished, test } from "vitest";
import { S3Saver } from "../../../adapters/s3/mod.ts";
import { SqliteSaver } from "../../../adapters/sqlite/mod.ts";
import { Annotation, END, START, StateGraph } from "../../../src/mod.ts";
import type { Commit, Saver } from "../../../src/storage/checkpoint/saver.ts";
import { startPostgres } from "../../support/postgres.ts";
import { createBucket } from "../../support/s3.ts";
import { PostgresFixture } from "./postgres/fixture.ts";

const steps = 500;
/** The limit on stored bytes per payload byte. */
const maxRatio = 2;
const maxRatioWithIndexes = 2.1;

/** Returns the total payload size and each commit's size, in bytes. */
async function runConversation(saver: Saver): Promise<{ payload: number; perStep: readonly number[] }> {
  const perStep: number[] = [];
  const counted = new Proxy(saver, {
    get: (target, name) => {
      if (name === "commit") {
        return (batch: readonly Commit[]) => {
          for (const commit of batch) perStep.push(bytesOf(commit));
          return target.commit(batch);
        };
      }
      const value: unknown = Reflect.get(target, name, target);
      return typeof value === "function" ? value.bind(target) : value;
    },
  });
  const text = () => randomBytes(768).toString("base64");
  const graph = new StateGraph({
    messages: Annotation<{ text: string }[]>({ reducer: (all, more) => [...all, ...more], default: () => [] }),
  })
    .addNode("say", () => ({ messages: [{ text: text() }] }))
    .addEdge(START, "say")
    .addConditionalEdges("say", ({ messages }) => (messages.length < steps ? "say" : END), ["say", END])
    .compile({ name: "talk", checkpointer: counted });
  const { messages } = await graph.invoke({}, { threadId: "t", maxSteps: steps + 1 });
  return { payload: JSON.stringify(messages).length, perStep };
}

function bytesOf({ checkpoint }: Commit): number {
  const { values = {}, changes = {}, body, versions, deltas = {} } = checkpoint!;
  const parts = [...Object.values(values), ...Object.values(changes), body];
  return parts.reduce((sum, { length }) => sum + length, JSON.stringify({ versions, deltas }).length);
}

function expectFlat(perStep: readonly number[]): void {
  const medianAround = (step: number) => perStep.slice(step - 20, step + 20).sort((a, b) => a - b)[20]!;
  // The margin covers longer commit numbers and the delta list, which stores encode as ranges.
  expect(medianAround(475)).toBeLessThan(medianAround(50) + 2_000);
}

test("SQLite stores at most twice the payload", async () => {
  const folder = await mkdtemp(join(tmpdir(), "agentmatic-growth-"));
  try {
    const path = join(folder, "runs.db");
    const empty = new SqliteSaver({ path });
    await empty.setup();
    await empty.close();
    const schemaBytes = (await stat(path)).size;
    const saver = new SqliteSaver({ path });
    await saver.setup();
    const { payload, perStep } = await runConversation(saver);
    await saver.close();
    expect(((await stat(path)).size - schemaBytes) / payload).toBeLessThan(maxRatio);
    expectFlat(perStep);
  } finally {
    await rm(folder, { recursive: true, force: true });
  }
});

test("Postgres stores about twice the payload, including indexes", async () => {
  // Needs a dedicated server: another test's open transaction, in any database, would keep dead head rows alive.
  const server = await startPostgres();
  onTestFinished(server.stop);
  await using fixture = await PostgresFixture.open(server.url);
  const saver = await fixture.saver();
  const size = async () => {
    const [row] = await fixture.admin<{ bytes: string }[]>`
      SELECT sum(pg_total_relation_size(c.oid)) AS bytes FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
      WHERE n.nspname = ${fixture.schema} AND c.relkind = 'r' AND c.relname <> 'documents'`;
    return Number(row!.bytes);
  };
  const before = await size();
  const { payload, perStep } = await runConversation(saver);
  expect(((await size()) - before) / payload).toBeLessThan(maxRatioWithIndexes);
  // The only document is the record of the graph's version, which does not grow with its threads.
  const documents = await fixture.admin`SELECT key FROM ${fixture.admin(fixture.schema)}.documents`;
  expect([...documents]).toEqual([{ key: expect.stringMatching(/^graph\//) }]);
  expectFlat(perStep);
});

test("S3 stores at most twice the payload, in few objects", async () => {
  const { bucket, options } = await createBucket();
  const { client } = options();
  await using saver = new S3Saver({ bucket, client });
  await saver.setup();
  const { payload, perStep } = await runConversation(saver);
  const { Contents = [] } = await client.send(new ListObjectsV2Command({ Bucket: bucket }));
  const storedBytes = Contents.reduce((sum, { Size = 0 }) => sum + Size, 0);
  expect(storedBytes / payload).toBeLessThan(maxRatio);
  expect(Contents.length).toBeLessThan(40);
  expectFlat(perStep);
}, 120_000);
