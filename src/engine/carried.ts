/** Answers to questions that were asked before an edit of the state, which has given their tasks other ids. */
import { decodeBody } from "../checkpoint/body.ts";
import { encodeValue, jsonOf } from "../checkpoint/codec.ts";
import { pendingInterrupts, readAnswers, readInterrupts } from "../checkpoint/interrupts.ts";
import type { StoredCheckpoint, TaskWrites } from "../checkpoint/saver.ts";
import { nodePath } from "../graph/plan.ts";
import type { Answers } from "./answers.ts";
import type { Journal } from "./journal.ts";
import { packetPath } from "./step.ts";

/** Edits in a row that a question outlasts. */
const editsMax = 100;

export interface Carried {
  /** By the ids that the questions have now. */
  readonly answers: Answers;
  /** The questions and their tasks' earlier answers, to be stored with the new ones: each is then given once (P15). */
  readonly writes: readonly TaskWrites[];
}

/**
 * Brings what was open before the edits that led to `head` beside it. All of it or nothing, as an answer without an id
 * must not reach another question than it was meant for.
 */
export async function carried(head: StoredCheckpoint, answers: Answers, journal: Journal): Promise<Carried> {
  const nothing = { answers, writes: [] };
  if (answers.kind === "none") return nothing;
  const line = [head];
  let asked = head;
  do {
    const { checkpoint } = asked;
    if (!checkpoint.parentId || line.length > editsMax || decodeBody(checkpoint).source !== "update") return nothing;
    const parent = await journal.load("", checkpoint.parentId);
    if (!parent) return nothing;
    asked = parent;
    line.push(asked);
  } while (asked.writes.length === 0);

  const open = new Set(pendingInterrupts(asked).map(({ id }) => id));
  const questions = asked.writes.filter(
    (write) => write.kind === "interrupt" && readInterrupts(write).some(({ id }) => open.has(id)),
  );
  const [due, ...before] = line.map(dueAt);
  const staysDue = ({ path }: TaskWrites) => due!.has(path) && before.every((one) => one.get(path) === due!.get(path));
  if (!questions.every((write) => staysDue(write) && asksByItself(write, asked))) return nothing;

  const { checkpointId } = head.checkpoint;
  const moved = (id: string) => checkpointId + id.slice(asked.checkpoint.checkpointId.length);
  const tasks = new Set(questions.map(({ taskId }) => taskId));
  // Whatever stands beside the edit is of a run since, which has carried them already or has asked anew.
  const left = head.writes.length > 0 ? [] : asked.writes;
  const writes = left.flatMap((write) => {
    const { kind, taskId } = write;
    if (!tasks.has(taskId) || (kind !== "interrupt" && kind !== "resume")) return [];
    const all = (kind === "resume" ? readAnswers : readInterrupts)(write).map((one) => ({ ...one, id: moved(one.id) }));
    return [{ ...write, checkpointId, taskId: moved(taskId), data: encodeValue(all, kind) }];
  });
  if (answers.kind === "one") return { answers, writes };
  const given = Object.entries(answers.values).map(([id, value]) => [open.has(id) ? moved(id) : id, value]);
  return { answers: { kind: "byId", values: Object.fromEntries(given) }, writes };
}

/** By path. A single call is the same one only with the same input: an edit may have put another in its place. */
function dueAt({ checkpoint }: StoredCheckpoint): ReadonlyMap<string, string> {
  const { next, sends } = decodeBody(checkpoint);
  return new Map([
    ...next.map((name) => [nodePath(name), name] as const),
    ...sends.map((packet, index) => [packetPath(index), jsonOf(packet, "sends")] as const),
  ]);
}

/** Graphs and durable calls inside a task begin anew after an edit, and might come to other questions. */
function asksByItself(write: TaskWrites, { writes }: StoredCheckpoint): boolean {
  const own = readInterrupts(write).every(({ id }) => id.startsWith(`${write.taskId}!`));
  return own && !writes.some(({ taskId }) => taskId.startsWith(`${write.taskId}/`));
}
