/**
 * Before release 0.9, a timer document ended each pause, and a document listed a thread's held input. A pause gets its due time from its
 * waits, so only the cleanups, reports and displacements that these documents ask for have to reach the records, which are not folded yet.
 * The timer of a rollback or a staff reminder stays, and must name the record that the folding keeps.
 */

import type { RunSpec } from "../../run/run-record.ts";
import { type DocumentKey, writeDocument } from "../../run/store/collections.ts";
import { deleteIfUnchanged } from "../../run/store/document-scans-and-updates.ts";
import { readDocument, type StoredDocument } from "../../run/store/document-store-interface.ts";
import { timerPrefix } from "../../run/store/timer-documents.ts";
import { storeWebhook } from "../../run/store/webhook-documents.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { needsCleanup } from "../../storage/waits/thread-runs/needs-cleanup.ts";
import { currentRecordOf, hasEndedAsPause, wakeRunId } from "../chains/chain-links.ts";
import { queueCleanup, unlessCorrupt } from "../chains/convert-thread.ts";
import { isReplaced, readChain } from "../chains/old-thread.ts";
import { convertAll } from "../convert-all.ts";
import { decodeUnlessCorrupt } from "../decode-unless-corrupt.ts";
import type { MigrationContext, MigrationPage, MigrationStep } from "../migration-step.ts";
import { eachOldDocumentPage, type OldDocument } from "../select-saver.ts";

interface OldTimer {
  readonly runId?: string;
  readonly childrenOf?: string;
  readonly cancel?: boolean;
  readonly task?: { readonly kind: string; readonly earlierRunId?: string; readonly createdAtMs?: number };
}

export const convertTimers: MigrationStep = {
  subject: "timers and queues of held input",
  async *scan(context: MigrationContext): AsyncGenerator<MigrationPage, void> {
    for await (const page of eachOldDocumentPage(context, timerPrefix, 100)) {
      const conversions = (await Promise.all(page.map(planConversion))).filter((convert) => convert !== undefined);
      yield { count: conversions.length, convert: () => convertAll(conversions, (convert) => convert()) };
    }
    for await (const page of eachOldDocumentPage(context, "held/", 100))
      yield {
        count: page.length,
        convert: () => convertAll(page, (old) => convertHeldRuns(old.context.saver, old.document)),
      };
  },
};

/** Returns undefined if the timer stays as it is. */
async function planConversion({ document, context }: OldDocument): Promise<(() => Promise<void>) | undefined> {
  const { saver, ports } = context;
  const timer = decodeUnlessCorrupt(document, (stored) => readDocument(stored) as OldTimer);
  if (!timer) return undefined;
  if (isObsolete(timer))
    return async () => {
      await applyTimer(context, timer);
      await deleteIfUnchanged(saver, document);
    };
  const moved = await moveToFirstRecord(saver, timer);
  if (!moved) return undefined;
  const value = new TextEncoder().encode(JSON.stringify(moved));
  const key = document.key as DocumentKey;
  return () => writeDocument(saver, { key, version: ports.ids.next(), expected: document.version, value });
}

/** Returns undefined unless the timer has a task for a later record of a chain. */
async function moveToFirstRecord(saver: Saver, timer: OldTimer): Promise<OldTimer | undefined> {
  const { runId, task } = timer;
  if (runId === undefined || (task?.kind !== "undo" && task?.kind !== "remind-staff")) return undefined;
  const specs: RunSpec[] = (await unlessCorrupt(() => readChain(saver, runId)))?.chain.map(({ spec }) => spec) ?? [];
  const [first, own] = [specs[0], specs.find((spec) => spec.runId === runId)];
  if (!first || first === own) return undefined;
  // A rollback's time tells its record from a later one with the same ID.
  const time = task.createdAtMs === own?.createdAtMs && { createdAtMs: first.createdAtMs };
  return { ...timer, runId: first.runId, task: { ...task, ...time } };
}

/** A later step applies the timers with `cancel`. */
function isObsolete({ childrenOf, cancel, task }: OldTimer): boolean {
  return childrenOf === undefined && !cancel && (!task || task.kind === "cleanup" || task.kind === "report-replaced");
}

async function applyTimer({ saver, ports }: MigrationContext, { runId, task }: OldTimer): Promise<void> {
  if (runId === undefined) return;
  if (task?.earlierRunId !== undefined) {
    const found = await readChain(saver, task.earlierRunId);
    const spec = found && isReplaced(found.chain, found.thread) ? currentRecordOf(found.chain).spec : undefined;
    if (spec?.webhook !== undefined) await storeWebhook(saver, { runId: spec.runId, url: spec.webhook }, ports);
    return;
  }
  const record = task && (await saver.getRun(runId, { omitInput: true }));
  if (record?.state.status !== "dead" || !(await needsCleanup(saver, record))) return;
  const { kind, threadId } = record.spec;
  const head = await saver.head(threadId);
  const ownsState = head?.runId === runId || (kind === "resume" && head?.checkpointId === record.state.base);
  if (ownsState && !(await saver.getRun(wakeRunId(runId), { omitInput: true }))) await queueCleanup(saver, record);
}

async function convertHeldRuns(saver: Saver, document: StoredDocument): Promise<void> {
  const runs = decodeUnlessCorrupt(document, readDocument)?.runs as { runId: string; displaced?: true }[] | undefined;
  for (const { runId, displaced } of runs ?? []) if (displaced) await requestCancel(saver, runId);
  await deleteIfUnchanged(saver, document);
}

/** A wake-up that is already queued takes the cancellation instead. */
async function requestCancel(saver: Saver, runId: string): Promise<void> {
  for (const id of [runId, wakeRunId(runId)]) {
    const record = await saver.getRun(id, { omitInput: true });
    if (!record || record.state.cancelRequested) continue;
    const { state } = record;
    if (!hasEndedAsPause(record) && state.status !== "queued") continue;
    await saver.waits.replaceRun(record, { state: { ...state, revision: state.revision + 1, cancelRequested: true } });
  }
}
