/** Writes a thread into a store as an import run, whose claim excludes other writers (P3). */

import { AgentmaticError } from "../../../errors.ts";
import { type Ports, systemPorts } from "../../../ports.ts";
import { importGraph } from "../../../run/lifecycle/claim-only-runs.ts";
import { handOff } from "../../../run/lifecycle/state-transitions.ts";
import { buildRunSpec } from "../../../run/request/build-run-spec.ts";
import { allowsRegion, formatRegions } from "../../../run/residency/rule.ts";
import { ThreadRuleStore } from "../../../run/residency/thread-rule-store.ts";
import { isTerminal, type RunRecord } from "../../../run/run-record.ts";
import { isUnreadable } from "../../../run/store/document-scans-and-updates.ts";
import { encodeValue } from "../../checkpoint/codec/state-codec.ts";
import { checkCustomSaverFormat } from "../../checkpoint/custom-saver-format.ts";
import { callersOf, inheritedOwnersOf } from "../../checkpoint/erasure/callers-for-erasure.ts";
import type { Claim, Saver, StoredCommit, TaskWrites } from "../../checkpoint/saver.ts";
import { raisedWaits } from "../../waits/pending-waits.ts";
import type { ExportHeader, ExportRecord } from "../export/export-record-types.ts";
import { writeThreadDocuments } from "../thread-metadata-and-signals.ts";
import { restoreDeliveredKeys } from "../transfer-signals.ts";
import { writeTurnFiles } from "../transfer-turn-files.ts";
import { invalidExport, isRealCheckpoint, readAndValidateExport } from "./read-and-validate-export.ts";
import { assertNotRollingBack, rollBackImport } from "./rollback.ts";
import { writeCommits } from "./write-commits.ts";

/** Options for importing threads into a store. */
export interface ImportOptions {
  /** The thread's ID in the target store. Default: its original ID. */
  readonly threadId?: string;
  /**
   * The ID of the import run, which makes the import resumable. Repeating a call with the same ID and thread continues
   * an interrupted import, and does nothing for a finished one. Without an ID, any failure is rolled back.
   */
  readonly runId?: string;
  /** Replaces runtime services such as the clock, mainly in tests. */
  readonly ports?: Ports;
}

/** The result of importing one thread. */
export interface ImportedThread {
  readonly threadId: string;
  readonly runId: string;
  /** The number of checkpoints imported. */
  readonly checkpoints: number;
  /**
   * Set if the thread is in a durable wait. It stays paused, so that it cannot repeat the steps of its source. Call
   * `invoke(null)` on it to continue the wait with its original time limit.
   */
  readonly waiting?: true;
}

const commitsPerPage = 50;

/**
 * Writes export records and their residency rule to a store. The thread is not claimed until all records have been
 * read.
 *
 * @param isResumable Whether the caller knows the run ID, and so can continue after a failure.
 * @throws `AlreadyExists` if the thread has checkpoints, `ThreadBusy` if it has an unfinished run, `ResidencyViolation`
 * if the store is outside its regions, or `InvalidArgument` or `DataLoss` for invalid records. The store is then
 * unchanged.
 */
export async function writeThread(
  saver: Saver,
  records: AsyncIterable<ExportRecord> | Iterable<ExportRecord>,
  options: ImportOptions = {},
  isResumable: boolean = options.runId !== undefined,
): Promise<ImportedThread> {
  const { runId, ports = systemPorts } = options;
  const iterator = Symbol.asyncIterator in records ? records[Symbol.asyncIterator]() : records[Symbol.iterator]();
  try {
    const first = await iterator.next();
    if (first.done || first.value.type !== "thread")
      throw invalidExport("missing-header", 'the export must begin with a header line of type "thread"');
    const header = first.value;
    const threadId = options.threadId ?? header.threadId;
    await checkResidency(saver, threadId, header);
    const earlier = runId === undefined ? undefined : await saver.getRun(runId);
    // Reuse the earlier call's callers, so that a retry matches even if the source has since had runs that wrote no
    // checkpoint.
    const callers = earlier ? callersOf(earlier.spec) : (header.callers ?? []);
    const owners = earlier ? inheritedOwnersOf(earlier.spec) : (header.owners ?? []);
    const admit = () => admitImportRun(saver, { ...header, callers, owners }, threadId, runId, ports);
    const existing = earlier && (await admit());
    if (existing && isTerminal(existing.state.status)) return await readFinishedImport(saver, existing);
    if (existing) assertNotRollingBack(existing);
    if (!existing && (await firstCommit(saver, threadId))) throw threadExistsError(threadId);
    const commits = await readAndValidateExport(header, iterator);
    const record = existing ?? (await admit());
    const importRunId = record.spec.runId;
    try {
      const claim = await claimImportRun(saver, record, ports);
      assertNotRollingBack(claim.record);
      const before = await firstCommit(saver, threadId);
      if (before && before.checkpoint.runId !== importRunId) throw threadExistsError(threadId);
      // Set the residency rule before any data is written, but only once the import is certain to proceed.
      if (header.residency)
        await new ThreadRuleStore(saver, ports.ids).narrowProvisionally(threadId, header.residency, importRunId);
      await writeThreadDocuments({ saver, ports, threadId, runId: importRunId }, header.documents);
      await restoreDeliveredKeys(saver, threadId, commits);
      await writeTurnFiles({ saver, threadId, runId: importRunId }, header.documents);
      const base = before ? before.seq - 1 : claim.head.seq;
      await writeCommits({ saver, claim, ports, commits, base, checkpointId: header.checkpointId });
    } catch (thrown) {
      const { documents } = header;
      await rollBackImport({ saver, ports, threadId, runId: importRunId, isResumable, documents }, thrown);
      throw thrown;
    }
    const current = commits.findLast(({ checkpoint }) => checkpoint.ns === "");
    const checkpoints = commits.filter(isRealCheckpoint).length;
    return { threadId, runId: importRunId, checkpoints, ...describeWaiting(current?.writes) };
  } finally {
    await iterator.return?.(undefined);
  }
}

async function checkResidency(saver: Saver, threadId: string, { residency }: ExportHeader): Promise<void> {
  if (!residency) return;
  const { region } = await saver.identity(threadId);
  if (allowsRegion(residency, region)) return;
  const where = region === "" ? "an unknown region" : region;
  const text = `residency.regions: the thread is restricted to ${formatRegions(residency.regions)}, but the target store is in ${where}`;
  throw new AgentmaticError("ResidencyViolation", text, { details: { filter: "residency" } });
}

async function admitImportRun(
  saver: Saver,
  header: ExportHeader,
  threadId: string,
  runId: string | undefined,
  ports: Ports,
): Promise<RunRecord> {
  const { residency, checkpointId, callers = [], owners = [] } = header;
  const fields = {
    threadId,
    graph: importGraph,
    kind: "update",
    input: encodeValue({
      threadId: header.threadId,
      checkpointId,
      ...(callers.length > 0 && { callers }),
      ...(owners.length > 0 && { owners }),
    }),
    maxSteps: 1,
    ...(residency ? { context: { residency } } : {}),
    ...(runId === undefined ? {} : { runId }),
  } as const;
  const spec = buildRunSpec(fields, ports);
  await checkCustomSaverFormat(saver);
  return (await saver.admit({ spec, coordinator: null, whenBusy: "reject" })).record;
}

async function claimImportRun(saver: Saver, record: RunRecord, ports: Ports): Promise<Claim> {
  const { runId, threadId } = record.spec;
  const owner = ports.ids.next();
  let { state } = record;
  if (state.status === "running") {
    state = (await saver.updateRun(runId, handOff(record, owner, "recovered", ports.clock.wallMs()))).state;
  }
  return await saver.claim({ threadId, runId, attempt: state.attempt, owner, nonce: ports.ids.next() });
}

/** Returns undefined if no run on the thread has written a checkpoint. */
async function firstCommit(saver: Saver, threadId: string): Promise<StoredCommit | undefined> {
  if (!(await saver.head(threadId))) return undefined;
  return (await saver.commits({ threadId, afterSeq: 0, limit: 1 }))[0];
}

async function readFinishedImport(saver: Saver, { spec, state }: RunRecord): Promise<ImportedThread> {
  const { threadId, runId } = spec;
  if (state.status !== "succeeded") {
    throw new AgentmaticError(
      "FailedPrecondition",
      `runId: import ${runId} already ended as ${state.status}; use a new runId`,
    );
  }
  const checkpoints = await countCheckpoints(saver, threadId, runId);
  return { threadId, runId, checkpoints, ...describeWaiting((await saver.get(threadId, ""))?.writes) };
}

function describeWaiting(writes: readonly TaskWrites[] = []): Pick<ImportedThread, "waiting"> {
  try {
    return raisedWaits({ writes }).length > 0 ? { waiting: true } : {};
  } catch (thrown) {
    // An import also copies writes that the engine cannot decode, such as those of LangGraph.js.
    if (isUnreadable(thrown)) return {};
    throw thrown;
  }
}

/** Counts the run's checkpoints, excluding pruned and value-only commits. */
async function countCheckpoints(saver: Saver, threadId: string, runId: string): Promise<number> {
  let count = 0;
  for (let afterSeq = 0; ; ) {
    const page = await saver.commits({ threadId, afterSeq, limit: commitsPerPage });
    count += page.filter(
      (commit) => !commit.hollow && commit.checkpoint.runId === runId && isRealCheckpoint(commit),
    ).length;
    if (page.length < commitsPerPage) return count;
    afterSeq = page.at(-1)!.seq;
  }
}

function threadExistsError(threadId: string): AgentmaticError {
  return new AgentmaticError(
    "AlreadyExists",
    `Thread ${threadId} already has checkpoints. Delete it first, or choose another threadId.`,
  );
}
