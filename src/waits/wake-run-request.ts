/**
 * A wake run continues a thread that an earlier run left waiting. Its ID is derived from that run's, so the store admits
 * only one however many timers, signals and cancellations race to start it.
 */
import { decodeValue, encodeValue } from "../checkpoint/codec/state-codec.ts";
import { deriveRunId } from "../run/derive-run-id.ts";
import { toolFingerprint } from "../run/graph-version.ts";
import { ownerOf } from "../run/owner.ts";
import type { JsonObject } from "../run/request/json-types.ts";
import { currentGraph, type RunRecord, type RunSpec } from "../run/run-record.ts";
import type { BoundRequest } from "../run/runner-interface.ts";

/** The part of a resume run's input that makes it a wake run. */
export interface WakeInput {
  /** The ID of the waiting run. */
  readonly after: string;
  /** Ends the wait without continuing the graph. */
  readonly cancel: boolean;
  /** The version of the first run in the chain, if it has a tool fingerprint. Its approval settings still apply. */
  readonly submittedVersion?: string;
}

/** Longer IDs are shortened, to leave room for the suffix within the ID limit. */
const maxBaseBytes = 200;

/** Returns `order~wake1` for `order`, `order~wake2` for `order~wake1`, and so on. */
export function wakeRunId(runId: string): string {
  const [, base = runId, count = "0"] = /^(.*)~wake([1-9]\d{0,11})$/s.exec(runId) ?? [];
  return deriveRunId(base, `~wake${Number(count) + 1}`, maxBaseBytes);
}

/** Returns the graph version that the caller submitted. A wake run itself may name a later one. */
export function submittedGraph({ runId, kind, input, graph }: RunSpec): RunSpec["graph"] {
  if (kind !== "resume" || !runId.includes("~wake")) return graph;
  const version = (decodeValue(input) as { wake?: WakeInput } | null)?.wake?.submittedVersion;
  return version === undefined ? graph : { name: graph.name, version };
}

/**
 * Builds the wake run of a waiting run, with the same caller, settings and limits. Residency is inherited from the thread.
 * A cancellation that arrived just as the run began to wait is carried over.
 */
export function buildWakeRequest(waiting: RunRecord, cancel: boolean = waiting.state.cancelRequested): BoundRequest {
  const { runId, threadId, correlationId, metadata, settings } = waiting.spec;
  const { maxSteps, maxAttempts, deadlineMs, key, priority } = waiting.spec;
  const { version } = submittedGraph(waiting.spec);
  const wake: WakeInput = { after: runId, cancel, ...(toolFingerprint(version) && { submittedVersion: version }) };
  return {
    runId: wakeRunId(runId),
    threadId,
    graph: currentGraph(waiting),
    kind: "resume",
    input: encodeValue({ answers: { kind: "none" }, wake }),
    context: { correlationId, ...ownerOf(waiting.spec) },
    events: [],
    maxAttempts,
    ...(maxSteps === 0 ? {} : { maxSteps }),
    ...(deadlineMs === undefined ? {} : { deadlineMs }),
    ...(key === undefined ? {} : { key }),
    ...(priority === undefined ? {} : { priority }),
    ...(settings ? { settings } : {}),
    ...(metadata === undefined ? {} : { metadata: JSON.parse(metadata) as JsonObject }),
  };
}
