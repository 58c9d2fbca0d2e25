/** Imports threads and their history from a LangGraph.js checkpointer database. */

import { LRUCache } from "lru-cache";
import { AgentmaticError } from "../../../src/errors.ts";
import { type Ports, systemPorts } from "../../../src/ports.ts";
import { zoned, zoneOf } from "../../../src/run/ids.ts";
import { isTerminal } from "../../../src/run/run-record.ts";
import { langgraphPrefix } from "../../../src/run/store/langgraph-thread-ids.ts";
import { packValue } from "../../../src/storage/checkpoint/langgraph/channel-value-codec.ts";
import { packEnvelope } from "../../../src/storage/checkpoint/langgraph/multi-value-envelope.ts";
import { encodeNamespace } from "../../../src/storage/checkpoint/langgraph/namespace-encoding.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import type { ExportRecord } from "../../../src/storage/transfer/export/export-record-types.ts";
import { writeThread } from "../../../src/storage/transfer/import/write-thread.ts";
import { buildCheckpoint, type CheckpointChannels } from "../codec/checkpoint.ts";
import { toTaskWrites } from "../codec/pending-writes.ts";
import { toStoredThreadId } from "../codec/stored-thread-id.ts";
import type { Source, SourceCheckpoint } from "./source-database-interface.ts";

/** Options for importing threads into a store. */
export interface ImportOptions {
  /** The IDs of the threads to import. Default: all threads. */
  readonly threads?: readonly string[];
  /** Reads and converts everything, but writes nothing. Default: false. */
  readonly dryRun?: boolean;
  /** Called after each thread. */
  readonly onThread?: (thread: ImportedThread) => void;
  /** Replaces runtime services such as the clock, mainly in tests. */
  readonly ports?: Ports;
}

/**
 * What happened to one thread.
 * - `imported`: it was imported, or would be in a dry run.
 * - `there`: an earlier import already completed it.
 * - `taken`: the target has a different thread with this ID.
 * - `empty`: the source has no root checkpoint for it.
 * - `failed`: see `ImportedThread.error`.
 */
export type ImportOutcome = "imported" | "there" | "taken" | "empty" | "failed";

/** The result of importing one thread. */
export interface ImportedThread {
  readonly threadId: string;
  readonly outcome: ImportOutcome;
  readonly checkpoints: number;
  readonly writes: number;
  /** Set when the outcome is `failed`. */
  readonly error?: AgentmaticError;
}

/** The totals of a LangGraph.js import. */
export interface ImportCounts {
  readonly threads: Readonly<Record<ImportOutcome, number>>;
  /** Counts only threads with the outcome `imported`, as does `writes`. */
  readonly checkpoints: number;
  readonly writes: number;
}

/** How many recent checkpoints are cached so that their children can be stored as deltas. */
const maxCachedCheckpoints = 64;
/** A thread's import is not attempted again after this many failures. */
const maxImportAttempts = 100;

/**
 * Imports threads from a LangGraph.js database. Each thread is imported completely or not at all, and a failed thread
 * does not stop the others. Calling it again continues an interrupted import and skips finished threads.
 *
 * @throws The source's error if its threads cannot be listed.
 * @example
 * const source = await openSource("sqlite:checkpoints.db");
 * const counts = await importThreads(source, saver).finally(() => source.close());
 */
export async function importThreads(source: Source, saver: Saver, options: ImportOptions = {}): Promise<ImportCounts> {
  const threads: Record<ImportOutcome, number> = { imported: 0, there: 0, taken: 0, empty: 0, failed: 0 };
  let checkpoints = 0;
  let writes = 0;
  for await (const threadId of selectThreads(source, options.threads)) {
    const done = await importThread(source, saver, threadId, options);
    threads[done.outcome]++;
    if (done.outcome === "imported") {
      checkpoints += done.checkpoints;
      writes += done.writes;
    }
    options.onThread?.(done);
  }
  return { threads, checkpoints, writes };
}

async function* selectThreads(source: Source, given: readonly string[] | undefined): AsyncGenerator<string> {
  if (given) {
    yield* given;
    return;
  }
  for (let after: string | undefined; ; ) {
    const page = await source.threads(after);
    yield* page;
    after = page.at(-1);
    if (after === undefined) return;
  }
}

async function importThread(
  source: Source,
  saver: Saver,
  threadId: string,
  { dryRun = false, ports = systemPorts }: ImportOptions,
): Promise<ImportedThread> {
  const count = { checkpoints: 0, writes: 0 };
  try {
    const thread = toStoredThreadId(threadId);
    const run = await findImportRun(saver, thread);
    if (run.done) return { threadId, outcome: "there", ...count };
    if (!run.started && (await saver.head(thread))) return { threadId, outcome: "taken", ...count };
    const headId = await latestRootCheckpointId(source, threadId);
    if (headId === undefined) return { threadId, outcome: "empty", ...count };
    const parts = toExportRecords(source, threadId, thread, headId, count);
    if (dryRun) for await (const _part of parts);
    else await writeThread(saver, parts, { threadId: thread, runId: run.runId, ports });
    return { threadId, outcome: "imported", ...count };
  } catch (thrown) {
    if (AgentmaticError.is(thrown, "AlreadyExists")) return { threadId, outcome: "taken", ...count };
    return { threadId, outcome: "failed", ...count, error: AgentmaticError.from(thrown) };
  }
}

/** Finds the run that imports a thread. Its ID is derived from the thread ID, so that a later call can continue it. */
async function findImportRun(
  saver: Saver,
  thread: string,
): Promise<{ runId: string; started: boolean; done: boolean }> {
  const digest = new Uint8Array(await crypto.subtle.digest("SHA-256", new TextEncoder().encode(thread)));
  const name = Array.from(digest.subarray(0, 16), (byte) => byte.toString(16).padStart(2, "0")).join("");
  for (let tries = 0; tries < maxImportAttempts; tries++) {
    const runId = zoned(zoneOf(thread), `${langgraphPrefix}import/${name}/${tries}`);
    const record = await saver.getRun(runId);
    if (!record) return { runId, started: false, done: false };
    if (!isTerminal(record.state.status)) return { runId, started: true, done: false };
    if (record.state.status === "succeeded") return { runId, started: true, done: true };
  }
  throw new AgentmaticError(
    "FailedPrecondition",
    `The import of thread ${thread} has failed ${maxImportAttempts} times. Delete the thread from the target store to try again.`,
  );
}

async function latestRootCheckpointId(source: Source, threadId: string): Promise<string | undefined> {
  let headId: string | undefined;
  for await (const { ns, checkpointId } of source.checkpoints(threadId)) if (ns === "") headId = checkpointId;
  return headId;
}

async function* toExportRecords(
  source: Source,
  threadId: string,
  thread: string,
  headId: string,
  count: { checkpoints: number; writes: number },
): AsyncGenerator<ExportRecord, void> {
  yield { type: "thread", threadId: thread, checkpointId: headId };
  const cache = new LRUCache<string, CheckpointChannels>({ max: maxCachedCheckpoints });
  let seq = 0;
  for await (const checkpoint of source.checkpoints(threadId)) {
    // Ignore checkpoints that a running application has added since the import started.
    if (checkpoint.ns === "" && checkpoint.checkpointId > headId) break;
    seq++;
    const built = await convertCheckpoint(checkpoint, seq, cache);
    const writes = convertWrites(checkpoint);
    count.checkpoints++;
    count.writes += checkpoint.writes.length;
    yield { type: "commit", seq, epoch: 1, hollow: false, checkpoint: built, writes };
  }
  yield { type: "end", commits: seq };
}

/** An import copies values in their serialized form, so it must never call the serializer. */
const rejectingSerde = {
  dumpsTyped: () =>
    Promise.reject(new AgentmaticError("Internal", "The import unexpectedly tried to serialize a value.")),
  loadsTyped: () =>
    Promise.reject(new AgentmaticError("Internal", "The import unexpectedly tried to deserialize a value.")),
};

async function convertCheckpoint(
  checkpoint: SourceCheckpoint,
  seq: number,
  cache: LRUCache<string, CheckpointChannels>,
) {
  const { checkpointId, parentId, v, ts, versions, seen, unversioned = [] } = checkpoint;
  const parent = parentId === null ? undefined : cache.get(keyOf(checkpoint.ns, parentId));
  const channels = Object.keys(versions);
  // A channel with the same version as in the parent checkpoint has the same value.
  const changed = channels.filter((channel) => parent?.versions[channel] !== versions[channel]);
  const values = await checkpoint.values([...changed, ...unversioned]);
  const prepared = {
    checkpointId,
    step: Math.max(0, checkpoint.step + 1),
    versions,
    body: packEnvelope({ v, ts, versions, seen }, [checkpoint.metadata]),
    changed: new Map([...values].map(([channel, value]) => [channel, packValue(value)])),
    unchanged: new Map(),
    emptied: new Set(changed.filter((channel) => !values.has(channel))),
  };
  const atMs = Date.parse(ts);
  const location = {
    ns: encodeNamespace(checkpoint.ns),
    parentId,
    runId: "import",
    atMs: Number.isNaN(atMs) ? 0 : atMs,
  };
  const built = await buildCheckpoint(prepared, location, seq, parent, rejectingSerde);
  cache.set(keyOf(checkpoint.ns, checkpointId), built.channels);
  return built.checkpoint;
}

function convertWrites({ ns, checkpointId, writes }: SourceCheckpoint) {
  const tasks = Map.groupBy(writes, ({ taskId, path }) => JSON.stringify([taskId, path]));
  return [...tasks.values()].flatMap((taskWrites) => {
    const { taskId, path } = taskWrites[0]!;
    return toTaskWrites({ ns: encodeNamespace(ns), checkpointId, taskId, path }, taskWrites);
  });
}

function keyOf(ns: string, checkpointId: string): string {
  return JSON.stringify([ns, checkpointId]);
}
