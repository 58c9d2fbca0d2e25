/** Threads from store to store, and to files and back: `agentmatic/transfer`. */
import { besideOf } from "../checkpoint/beside.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { AgentmaticError } from "../errors.ts";
import { type Ports, systemPorts } from "../ports.ts";
import { ThreadRules } from "../residency/thread-rules.ts";
import { checkCopy, newRunId, zoneOf } from "../run/ids.ts";
import { langgraphThread } from "../run/langgraph.ts";
import { partFromLine, partToLine } from "./lines.ts";
import type { ThreadPart } from "./part.ts";
import { readThread } from "./read.ts";
import { type WriteOptions, type Written, writeThread } from "./write.ts";

export type { WriteOptions as ImportOptions, Written as ImportedThread } from "./write.ts";

/**
 * The thread with its whole history, as lines of JSON without line ends. It is not encrypted, whatever the saver is.
 * Throws `NotFound` for a thread that no run has written to, `ThreadBusy` for one that is imported only in part.
 */
export async function* exportThread(saver: Saver, threadId: string): AsyncGenerator<string, void> {
  for await (const part of readThread(saver, threadId)) yield partToLine(part);
}

/**
 * Writes an exported thread into a store, all of it or nothing: it is read to its end first. The thread must have no checkpoints
 * there. Its residency rule comes along. Throws `AlreadyExists`, `ThreadBusy`, `ResidencyViolation`, and `InvalidArgument`
 * naming the line that cannot be read.
 */
export async function importThread(
  saver: Saver,
  lines: AsyncIterable<string> | Iterable<string>,
  options: WriteOptions = {},
): Promise<Written> {
  return await writeThread(saver, partsOf(lines), options);
}

/**
 * Copies a thread, in its store or into another. Within a store the state of a LangGraph.js graph comes along, which lies on
 * a thread of its own. Throws as `exportThread` and `importThread`.
 */
export async function copyThread(
  saver: Saver,
  threadId: string,
  options: WriteOptions & { readonly to?: Saver },
): Promise<Written> {
  const { to = saver, ...others } = options;
  // One that lies in no zone may go into any.
  if (zoneOf(threadId) !== "") checkCopy(threadId, others.threadId ?? threadId);
  const beside = to === saver ? await besideOf(saver, threadId) : undefined;
  if (beside !== undefined) return await withBeside(saver, threadId, beside, others);
  return await writeThread(to, readThread(saver, threadId), others);
}

/** The state first: the thread is never there without it. */
async function withBeside(saver: Saver, source: string, beside: string, options: WriteOptions): Promise<Written> {
  const { ports = systemPorts, threadId = source } = options;
  const named = options.runId !== undefined;
  const runId = options.runId ?? newRunId(ports.ids, threadId);
  const own = { ports, threadId: langgraphThread(threadId), runId: langgraphThread(runId) };
  const state = await writeThread(saver, readThread(saver, beside), own, named);
  try {
    return await writeThread(saver, readThread(saver, source), { ports, threadId, runId }, named);
  } catch (thrown) {
    // With a run's id the same call goes on later.
    if (named && !AgentmaticError.is(thrown, "AlreadyExists")) throw thrown;
    // The thread may be there all the same: by an earlier call, or by a commit whose answer was lost.
    const record = await saver.getRun(runId);
    const stays = record?.spec.threadId === threadId && record.state.status !== "failed";
    if (!stays) await takeBack(saver, state, ports);
    throw thrown;
  }
}

/** An earlier call may have written it, and somebody may have used the thread since: then it stays. */
async function takeBack(saver: Saver, { threadId, runId }: Written, { ids }: Ports): Promise<void> {
  if ((await saver.head(threadId))?.runId !== runId) return;
  await saver.deleteThread(threadId);
  await new ThreadRules(saver, ids).takeBack(threadId, runId);
}

async function* partsOf(lines: AsyncIterable<string> | Iterable<string>): AsyncGenerator<ThreadPart, void> {
  let number = 0;
  for await (const line of lines) {
    number++;
    if (line.trim() !== "") yield partFromLine(line, number);
  }
}
