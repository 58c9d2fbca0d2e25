/** Writes a thread into a store, as a run of its own: under a claim, so that nobody else writes meanwhile (P3). */
import { callersOf } from "../checkpoint/callers.ts";
import { encodeValue } from "../checkpoint/codec.ts";
import type { Claim, Saver, StoredCommit } from "../checkpoint/saver.ts";
import { AgentmaticError, invalid } from "../errors.ts";
import { type Ports, systemPorts } from "../ports.ts";
import { shown, within } from "../residency/rule.ts";
import { ThreadRules } from "../residency/thread-rules.ts";
import { importGraph } from "../run/holder.ts";
import { isTerminal, type RunRecord } from "../run/record.ts";
import { makeSpec } from "../run/spec.ts";
import { handOff } from "../run/transitions.ts";
import { writeCommits } from "./commits.ts";
import type { ThreadPart, ThreadStart } from "./part.ts";
import { isShown, readCommits } from "./thread.ts";
import { checkWanted, undo } from "./undo.ts";

export interface WriteOptions {
  /** What the thread is called in this store; as where it came from unless given. */
  readonly threadId?: string;
  /**
   * Of the run that writes it. A call that was cut off goes on where it was when it is made again with the same id and
   * the same thread; one that had come to its end changes nothing. Without an id nobody can go on with it: whatever fails
   * is taken back.
   */
  readonly runId?: string;
  readonly ports?: Ports;
}

export interface Written {
  readonly threadId: string;
  readonly runId: string;
  /** Checkpoints that came with it. */
  readonly checkpoints: number;
}

/** Commits that are read at once, to count them. */
const pageCommits = 50;

/**
 * Resolves once the thread is there whole. It is read to its end first: until then nothing of it is in the store, and
 * others may use the thread. A residency rule comes along with it. Throws `AlreadyExists` for a thread that has
 * checkpoints, `ThreadBusy` for one with a run, `ResidencyViolation` for a store outside of the thread's regions,
 * `InvalidArgument` and `DataLoss` for parts that are no thread: then nothing has changed.
 *
 * `named`: whoever asked for this knows the run's id, and can go on with it.
 */
export async function writeThread(
  saver: Saver,
  parts: AsyncIterable<ThreadPart> | Iterable<ThreadPart>,
  options: WriteOptions = {},
  named: boolean = options.runId !== undefined,
): Promise<Written> {
  const { runId, ports = systemPorts } = options;
  const iterator = Symbol.asyncIterator in parts ? parts[Symbol.asyncIterator]() : parts[Symbol.iterator]();
  try {
    const first = await iterator.next();
    if (first.done || first.value.type !== "thread") throw invalid("thread", "must begin with its start");
    const start = first.value;
    const threadId = options.threadId ?? start.threadId;
    await checkResidency(saver, threadId, start);
    const earlier = runId === undefined ? undefined : await saver.getRun(runId);
    // The same thread is the same import, whoever has called on it since without a checkpoint.
    const callers = earlier ? callersOf(earlier.spec) : (start.callers ?? []);
    const admit = () => admitted(saver, { ...start, callers }, threadId, runId, ports);
    const known = earlier && (await admit());
    if (known && isTerminal(known.state.status)) return await written(saver, known);
    if (known) checkWanted(known);
    if (!known && (await firstCommit(saver, threadId))) throw exists(threadId);
    const commits = await readCommits(start, iterator);
    const record = known ?? (await admit());
    const own = record.spec.runId;
    try {
      const claim = await claimed(saver, record, ports);
      checkWanted(claim.record);
      const before = await firstCommit(saver, threadId);
      if (before && before.checkpoint.runId !== own) throw exists(threadId);
      // Bound before anything of it is there, and not before it is certain that it may come.
      if (start.residency) await new ThreadRules(saver, ports.ids).lend(threadId, start.residency, own);
      const base = before ? before.seq - 1 : claim.head.seq;
      await writeCommits({ saver, claim, ports, commits, base, checkpointId: start.checkpointId });
    } catch (thrown) {
      await undo({ saver, ports, threadId, runId: own, named }, thrown);
      throw thrown;
    }
    return { threadId, runId: own, checkpoints: commits.filter(isShown).length };
  } finally {
    await iterator.return?.(undefined);
  }
}

async function checkResidency(saver: Saver, threadId: string, { residency }: ThreadStart): Promise<void> {
  if (!residency) return;
  const { region } = await saver.identity(threadId);
  if (within(residency, region)) return;
  const where = region === "" ? "no known region" : region;
  const text = `residency.regions: this store is in ${where}, outside of ${shown(residency.regions)}`;
  throw new AgentmaticError("ResidencyViolation", text, { details: { filter: "residency" } });
}

async function admitted(
  saver: Saver,
  start: ThreadStart,
  threadId: string,
  runId: string | undefined,
  ports: Ports,
): Promise<RunRecord> {
  const { residency, checkpointId, callers = [] } = start;
  const fields = {
    threadId,
    graph: importGraph,
    kind: "update",
    input: encodeValue({ threadId: start.threadId, checkpointId, ...(callers.length > 0 && { callers }) }),
    maxSteps: 1,
    ...(residency ? { context: { residency } } : {}),
    ...(runId === undefined ? {} : { runId }),
  } as const;
  const spec = makeSpec(fields, ports);
  return (await saver.admit({ spec, coordinator: null, whenBusy: "reject" })).record;
}

async function claimed(saver: Saver, record: RunRecord, ports: Ports): Promise<Claim> {
  const { runId, threadId } = record.spec;
  const owner = ports.ids.next();
  let { state } = record;
  if (state.status === "running") {
    state = (await saver.updateRun(runId, handOff(record, owner, "recovered", ports.clock.wallMs()))).state;
  }
  return await saver.claim({ threadId, runId, attempt: state.attempt, owner, nonce: ports.ids.next() });
}

/** A thread whose runs ended before their first checkpoint has none. */
async function firstCommit(saver: Saver, threadId: string): Promise<StoredCommit | undefined> {
  if (!(await saver.head(threadId))) return undefined;
  return (await saver.commits({ threadId, afterSeq: 0, limit: 1 }))[0];
}

async function written(saver: Saver, { spec, state }: RunRecord): Promise<Written> {
  const { threadId, runId } = spec;
  if (state.status !== "succeeded") {
    throw new AgentmaticError("FailedPrecondition", `runId: ${runId} has ended as ${state.status}; take another`);
  }
  return { threadId, runId, checkpoints: await countCheckpoints(saver, threadId, runId) };
}

/** Those of this run that are still there, and shown. */
async function countCheckpoints(saver: Saver, threadId: string, runId: string): Promise<number> {
  let count = 0;
  for (let afterSeq = 0; ; ) {
    const page = await saver.commits({ threadId, afterSeq, limit: pageCommits });
    count += page.filter((one) => !one.hollow && one.checkpoint.runId === runId && isShown(one)).length;
    if (page.length < pageCommits) return count;
    afterSeq = page.at(-1)!.seq;
  }
}

function exists(threadId: string): AgentmaticError {
  return new AgentmaticError("AlreadyExists", `thread ${threadId} has checkpoints already`);
}
