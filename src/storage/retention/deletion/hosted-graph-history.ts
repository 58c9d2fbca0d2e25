/** Finds what the runs of a hosted LangGraph.js graph wrote to their companion thread. */

import { isWriter } from "../../../run/former-records.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import { forkLabel, runLabel } from "../../../run/store/langgraph-write-labels.ts";
import { readClaimHolder } from "../../checkpoint/langgraph/abandoned-thread-claims.ts";
import { findCompanionThread } from "../../checkpoint/langgraph/companion-thread.ts";
import { isEnvelope, unpackEnvelope } from "../../checkpoint/langgraph/multi-value-envelope.ts";
import { parseSerialized } from "../../checkpoint/langgraph/plain-message-conversion.ts";
import type { Saver, StoredCommit } from "../../checkpoint/saver.ts";
import { loadThreadRuns } from "./cleanup-eligibility.ts";

const commitsPerPage = 50;

/**
 * Returns the placeholder runs that own the companion thread's checkpoints. Returns none if the graph has a `DeltaChannel`,
 * because LangGraph.js rebuilds its value from old checkpoints.
 */
export async function loadDeletableClaims(saver: Saver, threadId: string): Promise<RunRecord[]> {
  const companion = await findCompanionThread(saver, threadId);
  if (companion === undefined || (await hasDeltaChannel(saver, companion))) return [];
  return await loadThreadRuns(saver, companion);
}

export async function hasDeltaChannel(saver: Saver, companion: string): Promise<boolean> {
  for (let afterSeq = 0; ; ) {
    const page = await saver.commits({ threadId: companion, afterSeq, limit: commitsPerPage });
    if (page.some(mayNeedAncestors)) return true;
    if (page.length < commitsPerPage) return false;
    afterSeq = page.at(-1)!.seq;
  }
}

/** Selects the IDs of the claims that the attempts of one run made. */
export function claimIdsOf(run: RunRecord, claims: readonly RunRecord[]): string[] {
  // The claims of early releases name no holder.
  const labels = [runLabel(run.spec), forkLabel(runLabel(run.spec))];
  const isOwn = (claim: RunRecord) =>
    isWriter(run, readClaimHolder(claim)?.runId) || labels.some((label) => claim.spec.runId.includes(label));
  return claims.filter(isOwn).map(({ spec }) => spec.runId);
}

function mayNeedAncestors({ checkpoint: { body, checkpointId } }: StoredCommit): boolean {
  // Pruned commits have no body.
  if (!isEnvelope(body)) return false;
  const [serialized] = unpackEnvelope(body, `checkpoint ${checkpointId}`).values;
  const metadata = serialized?.[0] === "json" && parseSerialized(serialized);
  return !isObject(metadata) || "counters_since_delta_snapshot" in metadata || "delta_writes_versioned" in metadata;
}
