/** Deletes, prunes and copies LangGraph threads. */

import type { SerializerProtocol } from "@langchain/langgraph-checkpoint";
import { AgentmaticError } from "../../../src/errors.ts";
import type { Ports } from "../../../src/ports.ts";
import { zoned } from "../../../src/run/ids.ts";
import type { RunRecord } from "../../../src/run/run-record.ts";
import { langgraphPrefix } from "../../../src/run/store/langgraph-thread-ids.ts";
import { maxRunsPerQuery } from "../../../src/run/store/run-store-interface.ts";
import { noHead } from "../../../src/run/store/thread-claim-types.ts";
import { releaseIdleClaims } from "../../../src/storage/checkpoint/langgraph/abandoned-thread-claims.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { copyThread } from "../../../src/storage/transfer/mod.ts";
import { cancelClaims } from "./claim-thread.ts";
import { hasDependentCheckpoints, oldestDependencyMs } from "./delta-channel-dependencies.ts";

/** How many times a deletion or prune is retried when new invocations keep claiming the thread. */
const maxAttempts = 10;

/** @throws `ThreadBusy` if invocations keep claiming the thread. */
export async function removeThread(saver: Saver, threadId: string): Promise<void> {
  await retryAfterCancellingClaims(saver, threadId, () => saver.deleteThread(threadId));
}

export interface MaintenanceContext {
  readonly saver: Saver;
  readonly serde: SerializerProtocol;
  readonly ports: Ports;
  /** Milliseconds without a write after which a claim counts as abandoned. */
  readonly releaseAfterMs: number;
}

/** @throws `ThreadBusy` if an invocation holds the thread, or if one writes to it during every attempt. */
export async function pruneThread(context: MaintenanceContext, threadId: string): Promise<void> {
  const { saver, serde } = context;
  for (let tries = 0; tries < maxAttempts; tries++) {
    // Prune only if the head is unchanged, because a new invocation may depend on checkpoints that looked unused.
    const ifHead = (await saver.head(threadId)) ?? noHead;
    const sinceMs = await oldestDependencyMs(saver, serde, threadId);
    const request = { threadId, keepLast: 1, ifHead, ...(Number.isFinite(sinceMs) ? { beforeMs: sinceMs } : {}) };
    try {
      return await retryAfterReleasingIdleClaims(context, threadId, () => saver.prune(request));
    } catch (thrown) {
      if (!AgentmaticError.is(thrown, "Conflict")) throw thrown;
    }
  }
  throw new AgentmaticError(
    "ThreadBusy",
    `Cannot prune thread ${threadId}: it was written to during each of ${maxAttempts} attempts. Retry when it is idle.`,
  );
}

export async function copyStoredThread(saver: Saver, threadId: string, target: string, ports: Ports): Promise<void> {
  await copyThread(saver, threadId, { threadId: target, ports });
}

/**
 * Deletes the placeholder runs of one invocation in every zone. An invocation has one for each time it claimed the
 * thread.
 */
export async function deleteRuns(context: MaintenanceContext, runId: string): Promise<void> {
  const { saver } = context;
  for (const zone of saver.zones?.keys() ?? [(await saver.identity()).zone]) {
    const start = zoned(zone, `${langgraphPrefix}${runId}/`);
    for (let after = start; ; ) {
      const page = await saver.listRuns({ after, limit: maxRunsPerQuery, omitInput: true });
      const matching = page.filter(({ spec }) => spec.runId.startsWith(start));
      for (const record of matching) await deleteRun(context, record);
      if (matching.length < maxRunsPerQuery) break;
      after = matching.at(-1)!.spec.runId;
    }
  }
}

async function deleteRun(context: MaintenanceContext, record: RunRecord): Promise<void> {
  const { saver, serde } = context;
  if (await hasDependentCheckpoints(saver, serde, record)) return;
  await retryAfterReleasingIdleClaims(context, record.spec.threadId, () => saver.deleteRun(record.spec.runId));
}

/** Runs `body`. If the thread is busy only because of abandoned claims, releases them and retries once. */
async function retryAfterReleasingIdleClaims(
  { saver, ports, releaseAfterMs }: MaintenanceContext,
  threadId: string,
  body: () => Promise<unknown>,
): Promise<void> {
  try {
    await body();
  } catch (thrown) {
    if (!AgentmaticError.is(thrown, "ThreadBusy")) throw thrown;
    if ((await releaseIdleClaims(saver, ports.clock.wallMs() - releaseAfterMs, threadId)) === 0) throw thrown;
    await body();
  }
}

async function retryAfterCancellingClaims(saver: Saver, threadId: string, body: () => Promise<void>): Promise<void> {
  for (let claims = 0; ; claims++) {
    try {
      return await body();
    } catch (thrown) {
      if (!AgentmaticError.is(thrown, "ThreadBusy") || claims >= maxAttempts) throw thrown;
      await cancelClaims(saver, threadId);
    }
  }
}
