/** Generates commits and task writes: valid ones, and ones that are stale, inconsistent or repeated. */
import type {
  Claim,
  Commit,
  NewCheckpoint,
  RunFinish,
  TaskWriteKind,
  TaskWrites,
} from "../../../src/storage/checkpoint/saver.ts";
import { bytes } from "../../../src/testing/conformance/fixtures.ts";
import type { Dice } from "./dice.ts";
import type { ModelState } from "./model-state.ts";

const kinds: readonly TaskWriteKind[] = ["done", "interrupt", "resume", "error"];
const maxDeltas = 4;
/** The upper bound of generated timestamps, in milliseconds. */
export const maxTimeMs = 50;

/** Generates consecutive commits under one claim. With `validOnly`, none is deliberately wrong. */
export async function generateCommits(
  model: ModelState,
  dice: Dice,
  claim: Claim,
  validOnly = false,
): Promise<Commit[]> {
  const { fence, record } = claim;
  const { threadId } = fence;
  const head = await model.reference.head(threadId);
  const continuesHead = head?.runId === record.spec.runId || record.state.base === undefined;
  const base = await model.reference.get(threadId, "", continuesHead ? undefined : (record.state.base ?? undefined));
  const started = record.state.base === null && !continuesHead ? undefined : base?.checkpoint;
  const commits: Commit[] = [];
  let position = { commitId: head?.commitId ?? null, seq: head?.seq ?? 0, root: started as Shape | undefined };
  const count = dice.pick([1, 1, 2, 4]);
  for (let index = 0; index < count; index++) {
    const commit = await generateCommit(model, dice, claim, position, validOnly, index === count - 1);
    commits.push(commit);
    const root = commit.checkpoint?.ns === "" ? commit.checkpoint : position.root;
    position = { commitId: commit.commitId, seq: commit.seq, root };
  }
  return commits;
}

type Shape = Pick<NewCheckpoint, "checkpointId" | "versions" | "deltas">;

interface ChainPosition {
  readonly commitId: string | null;
  readonly seq: number;
  /** The run's current root checkpoint. */
  readonly root: Shape | undefined;
}

async function generateCommit(
  model: ModelState,
  dice: Dice,
  claim: Claim,
  position: ChainPosition,
  validOnly: boolean,
  last: boolean,
): Promise<Commit> {
  const { fence, record } = claim;
  const { runId } = record.spec;
  const seq = position.seq + 1;
  const defect = validOnly ? "" : dice.pick(["", "", "", "", "", "", "head", "seq", "both"]);
  const checkpoint = dice.oneIn(6) ? undefined : await generateCheckpoint(model, dice, claim, position);
  const ends = last ? dice.oneIn(3) : !validOnly && dice.oneIn(12);
  const finish = ends ? dice.pick<RunFinish["status"]>(["succeeded", "interrupted", "failed"]) : undefined;
  const writes = dice.oneIn(4)
    ? [generateTaskWrites(dice, checkpoint?.checkpointId ?? position.root?.checkpointId ?? "")]
    : [];
  const outcome = { checkpointId: checkpoint?.checkpointId ?? null };
  return {
    fence,
    expectedHead: defect === "head" || defect === "both" ? model.uniqueName("no-head") : position.commitId,
    commitId: model.uniqueName("commit"),
    seq: defect === "seq" || defect === "both" ? seq + 1 : seq,
    ...(checkpoint
      ? { checkpoint: defect === "seq" || defect === "both" ? withoutDeltas(checkpoint) : checkpoint }
      : {}),
    ...(writes.length > 0 ? { writes } : {}),
    ...(finish
      ? { finish: { runId: !validOnly && dice.oneIn(8) ? "no-such-run" : runId, status: finish, outcome } }
      : {}),
  };
}

/** Drops the deltas, which no longer match the commit's deliberately wrong number. */
function withoutDeltas(checkpoint: NewCheckpoint): NewCheckpoint {
  const { deltas: _deltas, changes: _changes, ...rest } = checkpoint;
  return rest;
}

async function generateCheckpoint(
  model: ModelState,
  dice: Dice,
  claim: Claim,
  position: ChainPosition,
): Promise<NewCheckpoint> {
  const { runId, threadId } = claim.record.spec;
  const seq = position.seq + 1;
  const rootId = position.root?.checkpointId;
  const ns = dice.pick(["", "", "", "line:/0", rootId === undefined ? "" : `call:${rootId}/0`]);
  const before: Shape | undefined = ns === "" ? position.root : (await model.reference.get(threadId, ns))?.checkpoint;
  const full: Record<string, Uint8Array> = { [dice.pick(["n", "m", "__proto__"])]: bytes(`${runId} ${seq}`) };
  const versions = new Map(Object.entries(before?.versions ?? {}));
  const deltas = new Map(Object.entries(before?.deltas ?? {}));
  const changes: Record<string, Uint8Array> = {};
  const deltaSeqs = deltas.get("list") ?? [];
  const list = dice.pick(["keep", "piece", "piece", "full", "merged"]);
  if (list === "full" || (list !== "keep" && (!versions.has("list") || deltaSeqs.length >= maxDeltas))) {
    full.list = bytes(`list of ${seq} ${"x".repeat(dice.pick([0, 100, 5_000]))}`);
    deltas.delete("list");
  } else if (list !== "keep") {
    changes.list = bytes(`piece ${seq}`);
    deltas.set("list", list === "merged" ? [seq] : [...deltaSeqs, seq]);
  }
  const values = Object.fromEntries(Object.entries(full));
  for (const channel of Object.keys(values)) versions.set(channel, seq);
  return {
    ns,
    // Most IDs follow the engine's pattern, which stores may optimize for.
    checkpointId: `${runId}.${ns === "" && seq % 4 > 0 ? seq - 1 : `${ns.slice(0, 4)}-${seq}`}`,
    parentId: ns === "" ? (rootId ?? null) : null,
    runId,
    step: seq,
    versions: Object.fromEntries(versions),
    values,
    ...(deltas.size > 0 ? { deltas: Object.fromEntries(deltas) } : {}),
    ...(Object.keys(changes).length > 0 ? { changes } : {}),
    body: bytes(`body ${seq}`),
    ...(dice.oneIn(5) ? {} : { atMs: dice.below(maxTimeMs) }),
  };
}

export function generateTaskWrites(dice: Dice, checkpointId: string, ns = ""): TaskWrites {
  const task = dice.pick(["t1", "t2", "\u{1F600}", "\uFFFD"]);
  const path = dice.pick(["p", "\uFFFD", "\u{1F600}"]);
  const data = new Uint8Array(dice.below(4)).fill(dice.below(256));
  return { ns, checkpointId, taskId: task, path, kind: dice.pick(kinds), data };
}
