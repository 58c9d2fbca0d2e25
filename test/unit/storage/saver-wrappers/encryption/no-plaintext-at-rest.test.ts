/** Checks the files of an encrypted store for plaintext, and reads fixtures from earlier versions. */

import { cpSync, readdirSync, readFileSync, statSync } from "node:fs";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, describe, expect, it } from "vitest";
import { SqliteSaver } from "../../../../../adapters/sqlite/mod.ts";
import { Annotation, END, MemorySaver, START, StateGraph } from "../../../../../src/mod.ts";
import { decodeValue } from "../../../../../src/storage/checkpoint/codec/state-codec.ts";
import { MemoryStore } from "../../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import type { Saver } from "../../../../../src/storage/checkpoint/saver.ts";
import { compressed, encrypted } from "../../../../../src/storage/savers.ts";
import { newKey, oldKey, ring } from "../../../../fixtures/savers/keys.ts";
import { samples, writeSamples } from "../../../../fixtures/savers/samples.ts";
import { buildSecretsGraph, secret, secrets, seedSecretThreads } from "../../../../fixtures/savers/secrets-graph.ts";
import { mentioning } from "../../../../support/error-matchers.ts";
import { raiseToReleasedFormat } from "../../../../support/migrate.ts";

const fixtures = join(import.meta.dirname, "../../../../fixtures/savers");
let folder = "";
const openSavers: Saver[] = [];

beforeEach(async () => {
  folder = await mkdtemp(join(tmpdir(), "agentmatic-at-rest-"));
});
afterEach(async () => {
  for (const saver of openSavers.splice(0)) await saver.close();
  await rm(folder, { recursive: true, force: true });
});

function sqlite(): SqliteSaver {
  const saver = new SqliteSaver({ path: join(folder, "store.db") });
  openSavers.push(saver);
  return saver;
}

/** Returns the secrets that appear in any store file as text, hex or base64. */
function leakedSecrets(): string[] {
  const all = readdirSync(folder).map((name) => readFileSync(join(folder, name)));
  return secrets.filter((name) => {
    const marker = `${name} marker`;
    const forms = [
      Buffer.from(marker),
      Buffer.from(marker, "utf16le"),
      Buffer.from(Buffer.from(marker).toString("hex")),
    ];
    // The marker can start at any of three offsets within a base64 group.
    for (const skip of [0, 1, 2]) {
      const whole = marker.slice(skip, skip + Math.floor((marker.length - skip) / 3) * 3);
      forms.push(Buffer.from(Buffer.from(whole).toString("base64")));
    }
    return forms.some((form) => all.some((file) => file.includes(form)));
  });
}

describe("the files of a store", () => {
  it("contain every secret without encryption", async () => {
    const saver = sqlite();
    await saver.setup();
    await seedSecretThreads(saver);
    expect(leakedSecrets()).toEqual([...secrets]);
  });

  it.each([
    ["encrypted", (saver: Saver) => encrypted(saver, { keys: ring(oldKey) })],
    ["compressed and encrypted", (saver: Saver) => compressed(encrypted(saver, { keys: ring(oldKey) }))],
  ])("contain no secret when the store is %s, and its data reads back", async (_, wrap) => {
    const inner = sqlite();
    const saver = wrap(inner);
    await saver.setup();
    await seedSecretThreads(saver);
    expect(leakedSecrets()).toEqual([]);
    await expectStoredData(saver, 1, { status: "succeeded", outcome: { checkpointId: "done-1.5" } }, "failed-1");
  });
});

it("an encrypted list that grows by 1 KiB per step uses less than 2 KiB per step", async () => {
  const fileBytes = () => statSync(join(folder, "store.db")).size;
  const empty = sqlite();
  await empty.setup();
  await empty.close();
  const schemaBytes = fileBytes();
  const inner = sqlite();
  await inner.setup();
  const steps = 500;
  const saver = encrypted(inner, { keys: ring(newKey) });
  const noise = () => Buffer.from(crypto.getRandomValues(new Uint8Array(768))).toString("base64");
  const graph = new StateGraph({ log: Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] }) })
    .addNode("more", () => ({ log: [noise()] }))
    .addEdge(START, "more")
    .addConditionalEdges("more", ({ log }) => (log.length < steps ? "more" : END), ["more", END])
    .compile({ checkpointer: saver });
  const { log } = await graph.invoke({}, { threadId: "t", maxSteps: steps });
  expect(log).toHaveLength(steps);
  expect((await graph.getState({ threadId: "t" }))?.values).toEqual({ log });
  // Closing checkpoints the write-ahead log into the database file.
  await inner.close();
  expect(fileBytes() - schemaBytes).toBeLessThan(2 * steps * 1024);
});

/** Asserts that the store has what `fill` wrote, after `edits` state updates. */
async function expectStoredData(saver: Saver, edits: number, firstRun: object, failedRunId: string): Promise<void> {
  const graph = buildSecretsGraph(saver);
  const pieces = Array.from({ length: 80 }, () => secret("pieces"));
  const log = [
    `got ${secret("answer")}`,
    secret("written").repeat(300),
    ...pieces,
    `82 entries and ${secret("pieces")}`,
    ...Array.from({ length: edits - 1 }, () => secret("edited")),
  ];
  expect((await graph.getState({ threadId: "done" }))?.values).toEqual({ text: secret("edited"), log });
  expect((await saver.getRun("done-1"))?.state).toMatchObject(firstRun);
  const failed = await saver.getRun(failedRunId);
  expect(failed?.spec).toMatchObject({ caller: secret("caller"), trace: { baggage: secret("baggage") } });
  expect(failed?.state.outcome?.error).toMatchObject({
    code: "NodeFailed",
    message: mentioning("secrets", "fail", secret("thrown")),
    details: { node: "fail" },
  });
  const history = await collect(graph.getStateHistory({ threadId: "done" }));
  expect(history).toHaveLength(6 + edits);
  const writes = (await saver.get("done", "", "done-1.0"))!.writes.map(({ data }) => JSON.stringify(decodeValue(data)));
  expect(writes.some((text) => text.includes(secret("question")))).toBe(true);
  expect(writes.some((text) => text.includes(secret("answer")))).toBe(true);
}

describe("data stored by earlier versions", () => {
  it.each(["encrypted-1.db", "encrypted-2.db"])("%s can be read and updated, and stays encrypted", async (file) => {
    cpSync(join(fixtures, file), join(folder, "store.db"));
    await raiseToReleasedFormat(join(folder, "store.db"));
    expect(leakedSecrets()).toEqual([]);
    const inner = sqlite();
    const saver = compressed(encrypted(inner, { keys: ring(newKey, oldKey) }));
    await saver.setup();
    // These resumes name no earlier run, so each is a run of its own that has replaced the paused one.
    const firstRun = { status: "cancelled", outcome: { checkpointId: "done-1.0" } };
    await expectStoredData(saver, 2, firstRun, "failed-2");
    // This run's input hash was made with the old key.
    const { spec } = (await saver.getRun("failed-2"))!;
    const again = { coordinator: null, whenBusy: "reject" } as const;
    expect(await saver.admit({ spec, ...again })).toMatchObject({ created: false, record: { spec } });
    const other = saver.admit({ spec: { ...spec, inputHash: "of another input" }, ...again });
    await expect(other).rejects.toMatchObject({ code: "AlreadyExists" });
    const commits = await saver.commits({ threadId: "done", afterSeq: 0, limit: 100 });
    expect(commits).toHaveLength(8);
    await buildSecretsGraph(saver).updateState({ threadId: "done" }, { log: [secret("edited")] }, "fail");
    await expectStoredData(saver, 3, firstRun, "failed-2");
    expect(leakedSecrets()).toEqual([]);
    const without = encrypted(inner, { keys: ring(newKey) }).get("done", "");
    await expect(without).rejects.toMatchObject({ code: "FailedPrecondition" });
  });

  const stored = JSON.parse(readFileSync(join(fixtures, "samples-1.json"), "utf8")) as Record<string, Sample>;

  it.each([
    ["encrypted", (saver: Saver) => encrypted(saver, { keys: ring(newKey, oldKey) })],
    ["compressed", (saver: Saver) => compressed(saver)],
  ])("reads every kind of %s value in format 1", async (name, wrap) => {
    const store = new MemoryStore();
    const saver = wrap(new MemorySaver({ store }));
    await writeSamples(saver);
    // Replace the bytes just written with those from the fixture.
    const { values, piece, body, write } = stored[name]!;
    const { rows, writes: pendingWrites } = store.threads.get("t")!;
    const [first, second] = [rows.get(1)!, rows.get(2)!];
    rows.set(1, { ...first, checkpoint: { ...first.checkpoint, values: bytesOf(values) } });
    const others = { changes: bytesOf({ value: piece }), body: bytesOf({ body }).body! };
    rows.set(2, { ...second, checkpoint: { ...second.checkpoint, ...others } });
    const [tasks] = pendingWrites!.values();
    for (const [key, stale] of tasks!) tasks!.set(key, { ...stale, data: bytesOf({ write }).write! });
    const read = (await saver.get("t", ""))!;
    expect(read.checkpoint.values).toEqual(samples.values);
    expect(read.checkpoint.pieces).toEqual({ value: [samples.piece] });
    expect(read.checkpoint.body).toEqual(samples.body);
    expect(read.writes.map(({ data }) => data)).toEqual([samples.write]);
  });
});

async function collect<T>(items: AsyncIterable<T>): Promise<T[]> {
  const found: T[] = [];
  for await (const item of items) found.push(item);
  return found;
}

interface Sample {
  readonly values: Readonly<Record<string, string>>;
  readonly piece: string;
  readonly body: string;
  readonly write: string;
}

function bytesOf(hex: Readonly<Record<string, string>>): Record<string, Uint8Array> {
  return Object.fromEntries(
    Object.entries(hex).map(([name, text]) => [name, new Uint8Array(Buffer.from(text, "hex"))]),
  );
}
