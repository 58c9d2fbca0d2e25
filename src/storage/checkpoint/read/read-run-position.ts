/** Reads from the store what a queued run needs from the graph version that continues it. */

import { isWriter } from "../../../run/former-records.ts";
import { isPlainObject } from "../../../run/request/field-validators.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import type { CatalogEntry } from "../../../run/versions/graph-version-catalog.ts";
import { type RunPosition, startPosition } from "../../../run/versions/run-version-compatibility.ts";
import { decodeValue } from "../codec/state-codec.ts";
import { isDone, seqBeforeSubgraphs } from "../commit-types.ts";
import { decodeBody, receiptPrefix, sendTargets } from "../format/checkpoint-body.ts";
import { isPublished } from "../format/hosted-graph-checkpoint-copy.ts";
import type { Checkpoint, Saver, TaskWrites } from "../saver.ts";

const maxSubgraphsRead = 200;

/** `source` is the catalog entry of the run's current version, if there is one. */
export async function readRunPosition(
  saver: Saver,
  { spec, state, active }: RunRecord,
  source: CatalogEntry | undefined,
): Promise<RunPosition> {
  // A run that waits behind others on its thread has no position yet: they decide where it starts.
  if (!active) return startPosition;
  // Inputs and results may also name things that are in neither version, such as END.
  const inSource = (kind: "node" | "channel") => (name: string) =>
    source?.parts?.some((part) => part.kind === kind && part.path === "" && part.name === name);
  const head = await saver.get(spec.threadId, "");
  const hasCommitted = isWriter({ spec, state }, head?.checkpoint.runId);
  if (!hasCommitted && spec.kind === "input") {
    const input = decodeValue(spec.input);
    return {
      ...startPosition,
      inputChannels: isPlainObject(input) ? Object.keys(input).filter(inSource("channel")) : [],
    };
  }
  const isFork = !hasCommitted && spec.fromCheckpointId !== undefined;
  const stored = isFork ? await saver.get(spec.threadId, "", spec.fromCheckpointId) : head;
  if (!stored) return startPosition;
  const { next, sends, deferred = [] } = decodeBody(stored.checkpoint);
  // LangGraph.js schedules internal tasks too, and a factory's nodes are in no catalog.
  if (isPublished(stored.checkpoint)) return { ...startPosition, scheduledNodes: next.filter(inSource("node")) };
  const finished = isFork ? [] : stored.writes.filter(isDone);
  const results = nodeResults(finished);
  const targets = results
    .flatMap(([, goto, sent]) => [...goto, ...sent.map(({ node }) => node)])
    .filter(inSource("node"));
  return {
    scheduledNodes: [...new Set([...next, ...sendTargets(sends), ...deferred, ...targets])],
    storedChannels: Object.keys(stored.checkpoint.values),
    inputChannels: [],
    hasFinishedTasks: finished.some(({ taskId }) => !taskId.startsWith(receiptPrefix)),
    hasFinishedSubgraphTasks: !isFork && (await hasFinishedSubgraphTasks(saver, stored.checkpoint)),
  };
}

/** Assumes that finished tasks exist if the run is inside too many subgraphs to read them all. */
async function hasFinishedSubgraphTasks(saver: Saver, checkpoint: Checkpoint): Promise<boolean> {
  const { threadId } = checkpoint;
  const afterSeq = seqBeforeSubgraphs(checkpoint);
  const namespaces = await saver.namespaces({ threadId, afterSeq, after: "", limit: maxSubgraphsRead });
  if (namespaces.length === maxSubgraphsRead) return true;
  for (const ns of namespaces) {
    if ((await saver.get(threadId, ns))?.writes.some(isDone)) return true;
  }
  return false;
}

/** A finished task's result, as the engine stores it in pending writes. */
type StoredResult = readonly [updates: unknown, goto: readonly string[], sends: readonly { readonly node: string }[]];

/** The result of a `task()` call is stored as an object instead, and names no nodes. */
function nodeResults(finished: readonly TaskWrites[]): readonly StoredResult[] {
  return finished.map(({ data }) => decodeValue(data)).filter((value): value is StoredResult => Array.isArray(value));
}
