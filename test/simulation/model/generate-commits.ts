/** Generates commits and task writes: valid ones, and ones that are stale, inconsistent or repeated. */
import type {
  Claim,
  Commit,
  NewCheckpoint,
  RunFinish,
  TaskWriteKind,
  TaskWrites,
} from "../../../src/checkpoint/saver.ts";
import { bytes } from "../../../src/testing/conformance/fixtures.ts";
import type { Dice } from "./dice.ts";
import type { ModelState } from "./model-state.ts";

const kinds: readonly TaskWriteKind[] = ["done", "interrupt", "resume", "error"];
const piecesMax = 4;
/** The upper bound of generated timestamps, in milliseconds. */
export const maxTimeMs = 50;

/** Generates consecutive commits under one claim. With `validOnly`, none is deliberately wrong. */
export async function generateCommits(known: ModelState, dice: Dice, claim: Claim, right = false): Promise<Commit[]> {
  const { fence, record } = claim;
  const { threadId } = fence;
  const head = await known.reference.head(threadId);
  const own = head?.runId === record.spec.runId || record.state.base === undefined;
  const base = await known.reference.get(threadId, "", own ? undefined : (record.state.base ?? undefined));
  const started = record.state.base === null && !own ? undefined : base?.checkpoint;
  const commits: Commit[] = [];
  let place = { commitId: head?.commitId ?? null, seq: head?.seq ?? 0, root: started as Shape | undefined };
  const count = dice.of([1, 1, 2, 4]);
  for (let index = 0; index < count; index++) {
    const commit = await generateCommit(known, dice, claim, place, right, index === count - 1);
    commits.push(commit);
    const root = commit.checkpoint?.ns === "" ? commit.checkpoint : place.root;
    place = { commitId: commit.commitId, seq: commit.seq, root };
  }
  return commits;
}

type Shape = Pick<NewCheckpoint, "checkpointId" | "versions" | "deltas">;

interface Place {
  readonly commitId: string | null;
  readonly seq: number;
  /** The run's current root checkpoint. */
  readonly root: Shape | undefined;
}

async function generateCommit(
  known: ModelState,
  dice: Dice,
  claim: Claim,
  place: Place,
  right: boolean,
  last: boolean,
): Promise<Commit> {
  const { fence, record } = claim;
  const { runId } = record.spec;
  const seq = place.seq + 1;
  const wrong = right ? "" : dice.of(["", "", "", "", "", "", "head", "seq", "both"]);
  const checkpoint = dice.oneIn(6) ? undefined : await checkpointOf(known, dice, claim, place);
  const ends = last ? dice.oneIn(3) : !right && dice.oneIn(12);
  const finish = ends ? dice.of<RunFinish["status"]>(["succeeded", "interrupted", "failed"]) : undefined;
  const writes = dice.oneIn(4)
    ? [generateTaskWrites(dice, checkpoint?.checkpointId ?? place.root?.checkpointId ?? "")]
    : [];
  const outcome = { checkpointId: checkpoint?.checkpointId ?? null };
  return {
    fence,
    expectedHead: wrong === "head" || wrong === "both" ? known.fresh("no-head") : place.commitId,
    commitId: known.fresh("commit"),
    seq: wrong === "seq" || wrong === "both" ? seq + 1 : seq,
    ...(checkpoint ? { checkpoint: wrong === "seq" || wrong === "both" ? shifted(checkpoint) : checkpoint } : {}),
    ...(writes.length > 0 ? { writes } : {}),
    ...(finish ? { finish: { runId: !right && dice.oneIn(8) ? "no-such-run" : runId, status: finish, outcome } } : {}),
  };
}

/** Drops the deltas, which no longer match the commit's deliberately wrong number. */
function shifted(checkpoint: NewCheckpoint): NewCheckpoint {
  const { deltas: _deltas, changes: _changes, ...rest } = checkpoint;
  return rest;
}

async function checkpointOf(known: ModelState, dice: Dice, claim: Claim, place: Place): Promise<NewCheckpoint> {
  const { runId, threadId } = claim.record.spec;
  const seq = place.seq + 1;
  const rootId = place.root?.checkpointId;
  const ns = dice.of(["", "", "", "line:/0", rootId === undefined ? "" : `call:${rootId}/0`]);
  const before: Shape | undefined = ns === "" ? place.root : (await known.reference.get(threadId, ns))?.checkpoint;
  const full: Record<string, Uint8Array> = { [dice.of(["n", "m", "__proto__"])]: bytes(`${runId} ${seq}`) };
  const versions = new Map(Object.entries(before?.versions ?? {}));
  const deltas = new Map(Object.entries(before?.deltas ?? {}));
  const changes: Record<string, Uint8Array> = {};
  const pieces = deltas.get("list") ?? [];
  const list = dice.of(["keep", "piece", "piece", "full", "merged"]);
  if (list === "full" || (list !== "keep" && (!versions.has("list") || pieces.length >= piecesMax))) {
    full.list = bytes(`list of ${seq} ${"x".repeat(dice.of([0, 100, 5_000]))}`);
    deltas.delete("list");
  } else if (list !== "keep") {
    changes.list = bytes(`piece ${seq}`);
    deltas.set("list", list === "merged" ? [seq] : [...pieces, seq]);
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
  const task = dice.of(["t1", "t2", "\u{1F600}", "\uFFFD"]);
  const path = dice.of(["p", "\uFFFD", "\u{1F600}"]);
  const data = new Uint8Array(dice.below(4)).fill(dice.below(256));
  return { ns, checkpointId, taskId: task, path, kind: dice.of(kinds), data };
}
