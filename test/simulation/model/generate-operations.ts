/** Generates valid and invalid requests for every saver operation. */
import fc from "fast-check";
import { adopt, end, handOff, initialState, requestCancel } from "../../../src/run/lifecycle/state-transitions.ts";
import { isTerminal, type RunSpec, type RunState, type RunStatus } from "../../../src/run/run-record.ts";
import type { Admission } from "../../../src/run/store/run-store-interface.ts";
import type { ClaimRequest, Commit, Saver } from "../../../src/storage/checkpoint/saver.ts";
import { bytes } from "../../../src/testing/conformance/fixtures.ts";
import { Dice } from "./dice.ts";
import { generateCommits, generateTaskWrites, maxTimeMs } from "./generate-commits.ts";
import type { ModelState } from "./model-state.ts";

/** A generated request, sent to both the tested saver and the reference. */
export interface Call {
  readonly text: string;
  /** True if the call is atomic. A batch is only atomic per entry. */
  readonly atomic: boolean;
  perform(saver: Saver): Promise<unknown>;
}

/** Returns undefined if there is nothing to operate on yet. */
type CallGenerator = (model: ModelState, dice: Dice) => Promise<Call | undefined>;

function call(text: string, perform: (saver: Saver) => Promise<unknown>, atomic = true): Call {
  return { text, perform, atomic };
}

function generateSpec(model: ModelState, dice: Dice, overrides: Partial<RunSpec>): RunSpec {
  const runId = model.uniqueName("run");
  return {
    runId,
    threadId: model.pickThread(dice),
    kind: dice.pick(["input", "resume", "update"]),
    graph: { name: "model", version: "1" },
    input: bytes(`input of ${runId}`),
    inputHash: runId,
    correlationId: "model",
    maxSteps: 25,
    maxAttempts: 3,
    createdAtMs: dice.below(maxTimeMs),
    ...overrides,
  };
}

const admit: CallGenerator = async (model, dice) => {
  const variant = dice.pick(["new", "new", "new", "new", "fork", "again", "other input"]);
  const before = dice.pick(model.specs);
  const threadId = model.pickThread(dice);
  const history = variant === "fork" ? await model.reference.list({ threadId, limit: 20 }) : [];
  const fork = history.length > 0 ? { fromCheckpointId: dice.pick(history).checkpoint.checkpointId } : {};
  const repeated =
    before && (variant === "again" ? before : variant === "other input" && { ...before, inputHash: "other" });
  const spec = repeated || generateSpec(model, dice, { threadId, ...fork });
  if (!repeated) model.specs.push(spec);
  const coordinator = dice.pick([null, "c1", "c2"]);
  const whenBusy = dice.pick(["enqueue", "reject"] as const);
  return admitCall(model, { spec, coordinator, whenBusy }, dice);
};

/** Half of the admissions also claim. A repeated admission usually reuses its claimer. */
function admitCall(model: ModelState, plain: Admission, dice: Dice): Call {
  const { runId, threadId } = plain.spec;
  const text = `admit ${runId} to ${threadId}, ${plain.whenBusy}`;
  if (!model.claimers || !dice.oneIn(2)) return call(text, (saver) => saver.admit(plain));
  const before = dice.oneIn(4) ? undefined : model.claimers.get(runId);
  const claimer = before ?? { owner: dice.pick(["w1", "w2"]), nonce: model.uniqueName("nonce") };
  model.claimers.set(runId, claimer);
  return call(`${text}, for ${claimer.nonce}`, async (saver) => {
    const { record, created, claim } = await saver.admit({ ...plain, claimer });
    if (claim) model.recordClaim({ fence: claim.fence, head: claim.head, record });
    return { record, created, fence: claim?.fence, head: claim?.head };
  });
}

const claim: CallGenerator = async (model, dice) => {
  const record = await model.pickRun(dice);
  if (!record) return undefined;
  const { threadId, runId } = record.spec;
  const attempt = record.state.attempt + dice.pick([0, 0, 0, 0, 0, -1, 1]);
  const threadClaims = model.claims.filter(({ fence }) => fence.threadId === threadId);
  const nonce =
    threadClaims.length > 0 && dice.oneIn(4)
      ? dice.pick(threadClaims.toReversed()).fence.nonce
      : model.uniqueName("nonce");
  const proposed = dice.oneIn(8) ? { proposedEpoch: dice.below(30) } : {};
  const request = { threadId: dice.oneIn(12) ? model.pickThread(dice) : threadId, runId, attempt, nonce, ...proposed };
  return claimCall(model, request, dice);
};

const renew: CallGenerator = async (model, dice) => {
  const claims = [model.pickClaim(dice), ...(dice.oneIn(3) ? [model.pickClaim(dice), model.pickClaim(dice)] : [])];
  // Duplicates are removed because a store may count them once or twice.
  const distinct = [...new Map(claims.map((entry) => [entry?.fence.threadId, entry])).values()];
  const batch = distinct.flatMap((entry) => (entry ? [{ fence: entry.fence, runId: entry.record.spec.runId }] : []));
  return call(`renew ${JSON.stringify(batch)}`, (saver) => saver.renew(batch));
};

const putWrites: CallGenerator = async (model, dice) => {
  const claims = [model.pickClaim(dice), ...(dice.oneIn(3) ? [model.pickClaim(dice)] : [])];
  const batch = await Promise.all(
    claims
      .flatMap((entry) => (entry ? [entry.fence] : []))
      .map(async (fence) => {
        const { threadId } = fence;
        const places = [...(await model.reference.list({ threadId, limit: 20 }))].map(({ checkpoint }) => checkpoint);
        const at = places.length > 0 && !dice.oneIn(6) ? dice.pick(places) : undefined;
        const count = dice.pick([1, 2, 3, 0]);
        return {
          fence,
          writes: Array.from({ length: count }, () => generateTaskWrites(dice, at?.checkpointId ?? "", at?.ns)),
        };
      }),
  );
  const text = batch.map(
    ({ fence, writes }) => `${fence.threadId}@${fence.epoch}: ${writes.map(({ taskId }) => taskId)}`,
  );
  return call(`putWrites ${text.join("; ")}`, (saver) => saver.putWrites(batch), batch.length === 1);
};

/** Generates a well-behaved client's next request, so that histories grow. */
const advance: CallGenerator = async (model, dice) => {
  const threadId = model.pickThread(dice);
  const held = model.currentClaim(threadId);
  if (held) return commitCall(model, await generateCommits(model, dice, held, true));
  const record = await model.activeRun(threadId);
  if (record) return claimCall(model, { threadId, runId: record.spec.runId, attempt: record.state.attempt }, dice);
  const spec = generateSpec(model, dice, { threadId });
  model.specs.push(spec);
  return admitCall(model, { spec, coordinator: null, whenBusy: "reject" }, dice);
};

function claimCall(model: ModelState, request: Pick<ClaimRequest, "threadId" | "runId" | "attempt">, dice: Dice): Call {
  const whole = { nonce: model.uniqueName("nonce"), ...request, owner: dice.pick(["w1", "w2"]) };
  return call(`claim ${JSON.stringify(whole)}`, async (saver) => {
    const result = await saver.claim(whole);
    model.recordClaim(result);
    return result;
  });
}

function commitCall(model: ModelState, batch: readonly Commit[], isRetry = false): Call {
  if (!isRetry) model.commits.push(...batch);
  const text = batch.map((entry) => {
    const what = entry.checkpoint ? `${entry.checkpoint.ns}|${entry.checkpoint.checkpointId}` : "nothing";
    const last = entry.finish ? `, ${entry.finish.status}` : "";
    return `${entry.fence.threadId}@${entry.fence.epoch} ${entry.commitId} as ${entry.seq} on ${entry.expectedHead}: ${what}${last}`;
  });
  const single = batch.length === 1;
  return call(`commit${isRetry ? " again" : ""} ${text.join("; ")}`, async (saver) => saver.commit(batch), single);
}

const commit: CallGenerator = async (model, dice) => {
  const isRetry = dice.oneIn(5) && model.commits.length > 0;
  const first = model.pickClaim(dice);
  if (!first) return undefined;
  // Each thread gets at most one chain, which keeps the chains independent.
  const other = dice.oneIn(4) ? model.pickClaim(dice) : undefined;
  const claims = other && other.fence.threadId !== first.fence.threadId ? [first, other] : [first];
  const batch: Commit[] = isRetry ? [dice.pick(model.commits.toReversed())] : [];
  if (!isRetry) for (const entry of claims) batch.push(...(await generateCommits(model, dice, entry)));
  return commitCall(model, batch, isRetry);
};

const updateRun: CallGenerator = async (model, dice) => {
  const record = await model.pickRun(dice);
  if (!record) return call("updateRun of none", (saver) => saver.updateRun(`${model.prefix}none`, initialState(null)));
  const { state, spec } = record;
  const plain: RunState = { ...state, revision: state.revision + 1 };
  const outcome = { checkpointId: null, error: { code: "Cancelled", message: "model" } as const };
  const variant = dice.pick(["hand off", "adopt", "cancel", "plain", "end", "hand off", "late", "early"] as const);
  const next = (): RunState => {
    if (variant === "late") return { ...plain, revision: state.revision };
    if (variant === "early") return { ...plain, revision: state.revision + 2 };
    if (variant === "plain" || isTerminal(state.status)) return plain;
    if (variant === "hand off") return handOff(record, model.uniqueName("c"), dice.pick(["lost", "drained"]), 0);
    if (variant === "adopt") return adopt(record, model.uniqueName("c"));
    if (variant === "cancel") return requestCancel(record);
    return end(record, dice.pick(["cancelled", "failed", "dead"]), outcome);
  };
  const nextState = next();
  return call(`updateRun ${spec.runId}: ${variant}`, (saver) => saver.updateRun(spec.runId, nextState));
};

const deleteThread: CallGenerator = async (model, dice) => {
  const threadId = model.pickThread(dice);
  return call(`deleteThread ${threadId}`, (saver) => saver.deleteThread(threadId));
};

const deleteRun: CallGenerator = async (model, dice) => {
  const threadId = model.pickIdleThread(dice);
  const runs = await model.reference.listRuns({ threadId, limit: 100 });
  const runId = (dice.oneIn(8) ? undefined : dice.pick(runs)?.spec.runId) ?? `${model.prefix}none`;
  return call(`deleteRun ${runId}`, (saver) => saver.deleteRun(runId));
};

const prune: CallGenerator = async (model, dice) => {
  const keepLast = dice.pick([1, 2, 3, undefined, 0]);
  const beforeMs = dice.pick([undefined, undefined, dice.below(maxTimeMs)]);
  const request = {
    threadId: model.pickIdleThread(dice),
    ...(keepLast === undefined ? {} : { keepLast }),
    ...(beforeMs === undefined ? {} : { beforeMs }),
  };
  return call(`prune ${JSON.stringify(request)}`, (saver) => saver.prune(request));
};

const touch: CallGenerator = async (model, dice) => {
  const [threadId, atMs] = [model.pickThread(dice), dice.below(maxTimeMs)];
  return call(`touch ${threadId} ${atMs}`, (saver) => saver.touch(threadId, atMs));
};

const expire: CallGenerator = async (_model, dice) => {
  const request = { beforeMs: dice.below(maxTimeMs), limit: dice.pick([10, 1, 2]) };
  return call(`expire ${JSON.stringify(request)}`, (saver) => saver.expire(request));
};

const head: CallGenerator = async (model, dice) => {
  const threadId = model.pickThread(dice);
  return call(`head ${threadId}`, (saver) => saver.head(threadId));
};

async function pickCheckpoint(
  model: ModelState,
  dice: Dice,
  threadId: string,
): Promise<{ ns: string; checkpointId?: string }> {
  const namespaces = await model.reference.namespaces({ threadId, afterSeq: 0, limit: 100 });
  const ns = dice.pick(["", ...namespaces, "no:/0"]);
  const all = (await model.reference.list({ threadId, ns, limit: 100 })).map(
    ({ checkpoint }) => checkpoint.checkpointId,
  );
  const checkpointId = dice.pick([undefined, ...all, "none"]);
  return { ns, ...(checkpointId === undefined ? {} : { checkpointId }) };
}

const get: CallGenerator = async (model, dice) => {
  const threadId = model.pickThread(dice);
  const { ns, checkpointId } = await pickCheckpoint(model, dice, threadId);
  return call(`get ${threadId} ${ns} ${checkpointId}`, (saver) => saver.get(threadId, ns, checkpointId));
};

const list: CallGenerator = async (model, dice) => {
  const threadId = model.pickThread(dice);
  const { ns, checkpointId: before } = await pickCheckpoint(model, dice, threadId);
  const runId = dice.oneIn(3) ? (await model.pickRun(dice, true))?.spec.runId : undefined;
  const query = {
    threadId,
    ns,
    limit: dice.pick([100, 1, 2, 0]),
    ...(before === undefined ? {} : { before }),
    ...(runId ? { runId } : {}),
  };
  return call(`list ${JSON.stringify(query)}`, (saver) => saver.list(query));
};

const commits: CallGenerator = async (model, dice) => {
  const query = { threadId: model.pickThread(dice), afterSeq: dice.below(6), limit: dice.pick([100, 1, 3]) };
  return call(`commits ${JSON.stringify(query)}`, (saver) => saver.commits(query));
};

const listRuns: CallGenerator = async (model, dice) => {
  const statuses: readonly RunStatus[] = dice.pick([
    ["queued", "running"],
    ["queued"],
    ["succeeded", "failed"],
    [],
    ["dead"],
  ]);
  const after = dice.pick([undefined, undefined, dice.pick(model.specs)?.runId]);
  const query = {
    limit: dice.pick([100, 1, 3]),
    ...(dice.oneIn(2) ? { statuses } : {}),
    ...(dice.oneIn(2) ? { threadId: model.pickThread(dice) } : {}),
    ...(dice.oneIn(4) ? { coordinator: "c1" } : {}),
    ...(dice.oneIn(4) ? { notCoordinator: "c1" } : {}),
    ...(after === undefined ? {} : { after }),
  };
  return call(`listRuns ${JSON.stringify(query)}`, (saver) => saver.listRuns(query));
};

const overview: CallGenerator = async (model, dice) => {
  const threadId = model.pickThread(dice);
  const afterSeq = dice.below(5);
  const limit = dice.pick([100, 1]);
  const { ns: after } = await pickCheckpoint(model, dice, threadId);
  return call(`namespaces of ${threadId} after ${afterSeq} and "${after}", threads`, async (saver) => [
    await saver.namespaces({ threadId, afterSeq, limit }),
    await saver.namespaces({ threadId, afterSeq, after, limit }),
    await saver.threads({ limit }),
  ]);
};

const generators = {
  advance,
  admit,
  claim,
  commit,
  renew,
  putWrites,
  updateRun,
  deleteThread,
  deleteRun,
  prune,
  touch,
  expire,
  head,
  get,
  list,
  commits,
  listRuns,
  overview,
} as const satisfies Record<string, CallGenerator>;

export type Kind = keyof typeof generators;

const weights: Readonly<Record<Kind, number>> = {
  advance: 30,
  admit: 4,
  claim: 5,
  commit: 10,
  renew: 2,
  putWrites: 6,
  updateRun: 5,
  deleteThread: 1,
  deleteRun: 4,
  prune: 8,
  touch: 1,
  expire: 1,
  head: 1,
  get: 3,
  list: 3,
  commits: 2,
  listRuns: 2,
  overview: 1,
};

/** Atomic single-thread operations, which must be linearizable when run concurrently. */
const concurrentKinds: readonly Kind[] = [
  "admit",
  "claim",
  "commit",
  "putWrites",
  "updateRun",
  "deleteThread",
  "deleteRun",
  "prune",
  "head",
];

export interface Operation {
  readonly kind: Kind;
  readonly client: number;
  readonly dice: readonly number[];
}

function arbitrary(kinds: readonly Kind[]): fc.Arbitrary<Operation> {
  const drawn = fc.record(
    {
      kind: fc.oneof(...kinds.map((kind) => ({ weight: weights[kind], arbitrary: fc.constant(kind) }))),
      client: fc.nat(2),
      dice: fc.array(fc.nat(9_999), { minLength: 20, maxLength: 20 }),
    },
    { noNullPrototype: true },
  );
  // The error already lists the requests and results. Printing the raw numbers would bury them.
  return drawn.map((entry) => ({ ...entry, [fc.toStringMethod]: () => entry.kind }));
}

/** Generates mostly sequential operations, with occasional concurrent groups of two or three. */
export const operations = (max: number): fc.Arbitrary<(Operation | readonly Operation[])[]> =>
  fc.array(
    fc.oneof(
      { weight: 8, arbitrary: arbitrary(Object.keys(generators) as Kind[]) },
      { weight: 1, arbitrary: fc.array(arbitrary(concurrentKinds), { minLength: 2, maxLength: 3 }) },
    ),
    { minLength: 1, maxLength: max, size: "max" },
  );

export function generateCall(model: ModelState, { kind, dice }: Operation): Promise<Call | undefined> {
  return generators[kind](model, new Dice(dice));
}
