/** Each record had its own pending webhook, report and entries in lines. Now the run has one of each, for as long as it is unfinished. */

import { hashJson } from "../../run/request/metadata.ts";
import { placesOf } from "../../run/run-places.ts";
import { currentGraph, isEnding, isTerminal, type RunRecord, type RunSpec } from "../../run/run-record.ts";
import { updateIndexedValue } from "../../run/store/document-index.ts";
import { putIfAbsent, readDocumentVersion } from "../../run/store/document-scans-and-updates.ts";
import { readDocument } from "../../run/store/document-store-interface.ts";
import { orphanMs } from "../../run/store/idle-reports.ts";
import { type Ending, endingOf, type PendingReport, updateReport } from "../../run/store/report-documents.ts";
import { stopOf, type Webhook, webhookIndexFields } from "../../run/store/webhook-documents.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { findDocument, removeDocument } from "../../storage/retention/collections/declared-documents.ts";
import { deleteEntries } from "../../storage/waits/lines/leave-lines.ts";
import { encodeEntry, entryOf } from "../../storage/waits/lines/line-documents.ts";
import { decodeUnlessCorrupt } from "../decode-unless-corrupt.ts";
import type { MigrationContext } from "../migration-step.ts";
import { type Chain, currentRecordOf, type OldRecord } from "./chain-links.ts";
import { firstAttemptsOf } from "./fold-chain.ts";

/** `usage` is by report ID. */
type OldReport = PendingReport & { readonly usage?: Readonly<Record<string, Ending["usage"]>> };

export interface FoldedChain {
  readonly chain: Chain;
  readonly run: RunRecord;
  /** The record whose input has replaced the run at its pause. */
  readonly replacement: OldRecord | undefined;
}

/** Returns the run's spec, with a webhook that only a document had. It can be repeated until the chain is folded. */
export async function moveRunDocuments(context: MigrationContext, folded: FoldedChain): Promise<RunSpec> {
  const [spec] = await Promise.all([
    moveWebhook(context, folded),
    moveReports(context, folded),
    moveLineEntries(context.saver, folded),
  ]);
  return spec;
}

export async function deleteRecordDocuments({ saver }: MigrationContext, records: Chain): Promise<void> {
  for (const record of records) {
    const keys = ["webhook/", "report/"].map((prefix) => prefix + record.spec.runId);
    for (const document of await Promise.all(keys.map((key) => findDocument(saver, key))))
      if (document) await removeDocument(saver, document);
    if (!isTerminal(record.state.status)) await deleteEntries(saver, record);
  }
}

async function moveWebhook({ saver, ports }: MigrationContext, { chain, run, replacement }: FoldedChain) {
  const current = currentRecordOf(chain).spec;
  const pending = await readValue<Webhook>(saver, `webhook/${current.runId}`);
  const isEnded = isEnding(run.state.status);
  if (isEnded && !pending) {
    // An earlier pause must not be reported as this ending.
    if (chain.length > 1) await updateWebhook(saver, run, ports, null);
    return run.spec;
  }
  // A repeated `submit` could add a webhook, but not change the record.
  const held =
    current.webhook === undefined ? await readValue<Webhook>(saver, `heldwebhook/${current.runId}`) : undefined;
  const added = [pending, held].find(
    (each) => each && (each.createdAtMs ?? current.createdAtMs) === current.createdAtMs,
  );
  const url = current.webhook ?? added?.url;
  if (url === undefined) return run.spec;
  const { runId, createdAtMs } = run.spec;
  const stop = stopOf(run, undefined);
  const nowMs = ports.clock.wallMs();
  const id = replacement ? `${current.runId}~replaced` : current.runId;
  const progress = !stop
    ? { tries: 0, nextMs: nowMs + orphanMs }
    : {
        stop: { ...stop, id },
        tries: pending ? pending.tries || 1 : 0,
        nextMs: pending?.tries ? pending.nextMs : nowMs,
      };
  if (!pending?.stop) await updateWebhook(saver, run, ports, { runId, url, createdAtMs, ...progress });
  return { ...run.spec, webhook: url };
}

function updateWebhook(saver: Saver, { spec }: RunRecord, ports: MigrationContext["ports"], value: Webhook | null) {
  return updateIndexedValue<Webhook>(saver, `webhook/${spec.runId}`, ports, webhookIndexFields, () => value);
}

/** A pause left no report pending, so an unfinished run gets a document even if its app has no `onRunEnd`. */
async function moveReports({ saver, ports }: MigrationContext, folded: FoldedChain): Promise<void> {
  const { run } = folded;
  const { runId } = run.spec;
  const endings = await readUndeliveredEndings(saver, folded);
  const isEnded = isEnding(run.state.status);
  const expectsEnding = !isEnded && run.state.coordinator !== null;
  await updateReport(saver, runId, ports, (stored) => {
    if (stored?.awaits !== undefined) return undefined;
    if (endings.length === 0 && !expectsEnding) return null;
    return { tries: 0, nextMs: ports.clock.wallMs(), endings, awaits: isEnded ? null : 0 };
  });
}

async function readUndeliveredEndings(saver: Saver, { chain, run, replacement }: FoldedChain): Promise<Ending[]> {
  const current = currentRecordOf(chain);
  const attempts = firstAttemptsOf(chain);
  const endings: Ending[] = [];
  for (const [index, record] of chain.entries()) {
    const { spec, state } = record;
    const ending = record === current ? endingOf(run) : endingOf(record);
    // The report of the replacing record also covered the run that it replaced.
    const reporter = (record === current && replacement) || record;
    const pending = ending && (await readValue<OldReport>(saver, `report/${reporter.spec.runId}`));
    if (!pending) continue;
    const reportId = hashJson([spec.runId, spec.createdAtMs], 24);
    const earlier = { version: currentGraph(record).version, lastAttempt: attempts[index]! + state.attempt - 1 };
    endings.push({ ...ending, ...(record !== current && earlier), reportId, usage: pending.usage?.[reportId] });
  }
  return endings;
}

async function moveLineEntries(saver: Saver, { chain, run }: FoldedChain): Promise<void> {
  const current = currentRecordOf(chain);
  if (current === chain[0] || isTerminal(current.state.status)) return;
  for (const place of placesOf(current))
    if ((await readDocumentVersion(saver, entryOf(current.spec, place).key)) !== undefined)
      await putIfAbsent(saver, encodeEntry(entryOf(run.spec, place, run.state)));
}

async function readValue<Value>(saver: Saver, key: string): Promise<Value | undefined> {
  const document = await saver.getDocument(key);
  return (document && decodeUnlessCorrupt(document, readDocument)?.value) as Value | undefined;
}
