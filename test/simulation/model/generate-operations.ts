/** Generates valid and invalid requests for every saver operation. */
import fc from "fast-check";
import type { ClaimRequest, Commit, Saver } from "../../../src/checkpoint/saver.ts";
import { adopt, end, handOff, initialState, requestCancel } from "../../../src/run/lifecycle/state-transitions.ts";
import { isTerminal, type RunSpec, type RunState, type RunStatus } from "../../../src/run/record.ts";
import type { Admission } from "../../../src/run/store/run-store.ts";
import { bytes } from "../../../src/testing/conformance/fixtures.ts";
import { Dice } from "./dice.ts";
import { generateCommits, generateTaskWrites, maxTimeMs } from "./generate-commits.ts";
import type { ModelState } from "./model-state.ts";

/** A generated request, sent to both the tested saver and the reference. */
export interface Call {
  readonly text: string;
  /** True if the call is atomic. A batch is only atomic per entry. */
  readonly single: boolean;
  perform(saver: Saver): Promise<unknown>;
}

/** Returns undefined if there is nothing to operate on yet. */
type Make = (known: ModelState, dice: Dice) => Promise<Call | undefined>;

function call(text: string, perform: (saver: Saver) => Promise<unknown>, single = true): Call {
  return { text, perform, single };
}

function specOf(known: ModelState, dice: Dice, given: Partial<RunSpec>): RunSpec {
  const runId = known.fresh("run");
  return {
    runId,
    threadId: known.thread(dice),
    kind: dice.of(["input", "resume", "update"]),
    graph: { name: "model", version: "1" },
    input: bytes(`input of ${runId}`),
    inputHash: runId,
    correlationId: "model",
    maxSteps: 25,
    maxAttempts: 3,
    createdAtMs: dice.below(maxTimeMs),
    ...given,
  };
}

const admit: Make = async (known, dice) => {
  const how = dice.of(["new", "new", "new", "new", "fork", "again", "other input"]);
  const before = dice.of(known.specs);
  const threadId = known.thread(dice);
  const history = how === "fork" ? await known.reference.list({ threadId, limit: 20 }) : [];
  const fork = history.length > 0 ? { fromCheckpointId: dice.of(history).checkpoint.checkpointId } : {};
  const repeated = before && (how === "again" ? before : how === "other input" && { ...before, inputHash: "other" });
  const spec = repeated || specOf(known, dice, { threadId, ...fork });
  if (!repeated) known.specs.push(spec);
  const coordinator = dice.of([null, "c1", "c2"]);
  const whenBusy = dice.of(["enqueue", "reject"] as const);
  return admitCall(known, { spec, coordinator, whenBusy }, dice);
};

/** Half of the admissions also claim. A repeated admission usually reuses its claimer. */
function admitCall(known: ModelState, plain: Admission, dice: Dice): Call {
  const { runId, threadId } = plain.spec;
  const text = `admit ${runId} to ${threadId}, ${plain.whenBusy}`;
  if (!known.claimers || !dice.oneIn(2)) return call(text, (saver) => saver.admit(plain));
  const before = dice.oneIn(4) ? undefined : known.claimers.get(runId);
  const claimer = before ?? { owner: dice.of(["w1", "w2"]), nonce: known.fresh("nonce") };
  known.claimers.set(runId, claimer);
  return call(`${text}, for ${claimer.nonce}`, async (saver) => {
    const { record, created, claim } = await saver.admit({ ...plain, claimer });
    if (claim) known.learn({ fence: claim.fence, head: claim.head, record });
    return { record, created, fence: claim?.fence, head: claim?.head };
  });
}

const claim: Make = async (known, dice) => {
  const record = await known.run(dice);
  if (!record) return undefined;
  const { threadId, runId } = record.spec;
  const attempt = record.state.attempt + dice.of([0, 0, 0, 0, 0, -1, 1]);
  const mine = known.claims.filter(({ fence }) => fence.threadId === threadId);
  const nonce = mine.length > 0 && dice.oneIn(4) ? dice.of(mine.toReversed()).fence.nonce : known.fresh("nonce");
  const proposed = dice.oneIn(8) ? { proposedEpoch: dice.below(30) } : {};
  const request = { threadId: dice.oneIn(12) ? known.thread(dice) : threadId, runId, attempt, nonce, ...proposed };
  return claimCall(known, request, dice);
};

const renew: Make = async (known, dice) => {
  const claims = [known.claim(dice), ...(dice.oneIn(3) ? [known.claim(dice), known.claim(dice)] : [])];
  // Duplicates are removed because a store may count them once or twice.
  const distinct = [...new Map(claims.map((one) => [one?.fence.threadId, one])).values()];
  const batch = distinct.flatMap((one) => (one ? [{ fence: one.fence, runId: one.record.spec.runId }] : []));
  return call(`renew ${JSON.stringify(batch)}`, (saver) => saver.renew(batch));
};

const putWrites: Make = async (known, dice) => {
  const claims = [known.claim(dice), ...(dice.oneIn(3) ? [known.claim(dice)] : [])];
  const batch = await Promise.all(
    claims
      .flatMap((one) => (one ? [one.fence] : []))
      .map(async (fence) => {
        const { threadId } = fence;
        const places = [...(await known.reference.list({ threadId, limit: 20 }))].map(({ checkpoint }) => checkpoint);
        const at = places.length > 0 && !dice.oneIn(6) ? dice.of(places) : undefined;
        const count = dice.of([1, 2, 3, 0]);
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
const advance: Make = async (known, dice) => {
  const threadId = known.thread(dice);
  const held = known.inForce(threadId);
  if (held) return commitCall(known, await generateCommits(known, dice, held, true));
  const record = await known.activeRun(threadId);
  if (record) return claimCall(known, { threadId, runId: record.spec.runId, attempt: record.state.attempt }, dice);
  const spec = specOf(known, dice, { threadId });
  known.specs.push(spec);
  return admitCall(known, { spec, coordinator: null, whenBusy: "reject" }, dice);
};

function claimCall(known: ModelState, request: Pick<ClaimRequest, "threadId" | "runId" | "attempt">, dice: Dice): Call {
  const whole = { nonce: known.fresh("nonce"), ...request, owner: dice.of(["w1", "w2"]) };
  return call(`claim ${JSON.stringify(whole)}`, async (saver) => {
    const answer = await saver.claim(whole);
    known.learn(answer);
    return answer;
  });
}

function commitCall(known: ModelState, batch: readonly Commit[], again = false): Call {
  if (!again) known.commits.push(...batch);
  const text = batch.map((one) => {
    const what = one.checkpoint ? `${one.checkpoint.ns}|${one.checkpoint.checkpointId}` : "nothing";
    const last = one.finish ? `, ${one.finish.status}` : "";
    return `${one.fence.threadId}@${one.fence.epoch} ${one.commitId} as ${one.seq} on ${one.expectedHead}: ${what}${last}`;
  });
  const single = batch.length === 1;
  return call(`commit${again ? " again" : ""} ${text.join("; ")}`, async (saver) => saver.commit(batch), single);
}

const commit: Make = async (known, dice) => {
  const again = dice.oneIn(5) && known.commits.length > 0;
  const first = known.claim(dice);
  if (!first) return undefined;
  // Each thread gets at most one chain, which keeps the chains independent.
  const other = dice.oneIn(4) ? known.claim(dice) : undefined;
  const claims = other && other.fence.threadId !== first.fence.threadId ? [first, other] : [first];
  const batch: Commit[] = again ? [dice.of(known.commits.toReversed())] : [];
  if (!again) for (const one of claims) batch.push(...(await generateCommits(known, dice, one)));
  return commitCall(known, batch, again);
};

const updateRun: Make = async (known, dice) => {
  const record = await known.run(dice);
  if (!record) return call("updateRun of none", (saver) => saver.updateRun(`${known.prefix}none`, initialState(null)));
  const { state, spec } = record;
  const plain: RunState = { ...state, revision: state.revision + 1 };
  const outcome = { checkpointId: null, error: { code: "Cancelled", message: "model" } as const };
  const how = dice.of(["hand off", "adopt", "cancel", "plain", "end", "hand off", "late", "early"] as const);
  const next = (): RunState => {
    if (how === "late") return { ...plain, revision: state.revision };
    if (how === "early") return { ...plain, revision: state.revision + 2 };
    if (how === "plain" || isTerminal(state.status)) return plain;
    if (how === "hand off") return handOff(record, known.fresh("c"), dice.of(["lost", "drained"]), 0);
    if (how === "adopt") return adopt(record, known.fresh("c"));
    if (how === "cancel") return requestCancel(record);
    return end(record, dice.of(["cancelled", "failed", "dead"]), outcome);
  };
  const state2 = next();
  return call(`updateRun ${spec.runId}: ${how}`, (saver) => saver.updateRun(spec.runId, state2));
};

const deleteThread: Make = async (known, dice) => {
  const threadId = known.thread(dice);
  return call(`deleteThread ${threadId}`, (saver) => saver.deleteThread(threadId));
};

const deleteRun: Make = async (known, dice) => {
  const threadId = known.idleThread(dice);
  const runs = await known.reference.listRuns({ threadId, limit: 100 });
  const runId = (dice.oneIn(8) ? undefined : dice.of(runs)?.spec.runId) ?? `${known.prefix}none`;
  return call(`deleteRun ${runId}`, (saver) => saver.deleteRun(runId));
};

const prune: Make = async (known, dice) => {
  const keepLast = dice.of([1, 2, 3, undefined, 0]);
  const beforeMs = dice.of([undefined, undefined, dice.below(maxTimeMs)]);
  const request = {
    threadId: known.idleThread(dice),
    ...(keepLast === undefined ? {} : { keepLast }),
    ...(beforeMs === undefined ? {} : { beforeMs }),
  };
  return call(`prune ${JSON.stringify(request)}`, (saver) => saver.prune(request));
};

const touch: Make = async (known, dice) => {
  const [threadId, atMs] = [known.thread(dice), dice.below(maxTimeMs)];
  return call(`touch ${threadId} ${atMs}`, (saver) => saver.touch(threadId, atMs));
};

const expire: Make = async (_known, dice) => {
  const request = { beforeMs: dice.below(maxTimeMs), limit: dice.of([10, 1, 2]) };
  return call(`expire ${JSON.stringify(request)}`, (saver) => saver.expire(request));
};

const head: Make = async (known, dice) => {
  const threadId = known.thread(dice);
  return call(`head ${threadId}`, (saver) => saver.head(threadId));
};

async function place(known: ModelState, dice: Dice, threadId: string): Promise<{ ns: string; checkpointId?: string }> {
  const spaces = await known.reference.namespaces({ threadId, afterSeq: 0, limit: 100 });
  const ns = dice.of(["", ...spaces, "no:/0"]);
  const all = (await known.reference.list({ threadId, ns, limit: 100 })).map(
    ({ checkpoint }) => checkpoint.checkpointId,
  );
  const checkpointId = dice.of([undefined, ...all, "none"]);
  return { ns, ...(checkpointId === undefined ? {} : { checkpointId }) };
}

const get: Make = async (known, dice) => {
  const threadId = known.thread(dice);
  const { ns, checkpointId } = await place(known, dice, threadId);
  return call(`get ${threadId} ${ns} ${checkpointId}`, (saver) => saver.get(threadId, ns, checkpointId));
};

const list: Make = async (known, dice) => {
  const threadId = known.thread(dice);
  const { ns, checkpointId: before } = await place(known, dice, threadId);
  const runId = dice.oneIn(3) ? (await known.run(dice, true))?.spec.runId : undefined;
  const query = {
    threadId,
    ns,
    limit: dice.of([100, 1, 2, 0]),
    ...(before === undefined ? {} : { before }),
    ...(runId ? { runId } : {}),
  };
  return call(`list ${JSON.stringify(query)}`, (saver) => saver.list(query));
};

const commits: Make = async (known, dice) => {
  const query = { threadId: known.thread(dice), afterSeq: dice.below(6), limit: dice.of([100, 1, 3]) };
  return call(`commits ${JSON.stringify(query)}`, (saver) => saver.commits(query));
};

const listRuns: Make = async (known, dice) => {
  const statuses: readonly RunStatus[] = dice.of([
    ["queued", "running"],
    ["queued"],
    ["succeeded", "failed"],
    [],
    ["dead"],
  ]);
  const after = dice.of([undefined, undefined, dice.of(known.specs)?.runId]);
  const query = {
    limit: dice.of([100, 1, 3]),
    ...(dice.oneIn(2) ? { statuses } : {}),
    ...(dice.oneIn(2) ? { threadId: known.thread(dice) } : {}),
    ...(dice.oneIn(4) ? { coordinator: "c1" } : {}),
    ...(dice.oneIn(4) ? { notCoordinator: "c1" } : {}),
    ...(after === undefined ? {} : { after }),
  };
  return call(`listRuns ${JSON.stringify(query)}`, (saver) => saver.listRuns(query));
};

const overview: Make = async (known, dice) => {
  const threadId = known.thread(dice);
  const afterSeq = dice.below(5);
  const limit = dice.of([100, 1]);
  const { ns: after } = await place(known, dice, threadId);
  return call(`namespaces of ${threadId} after ${afterSeq} and "${after}", threads`, async (saver) => [
    await saver.namespaces({ threadId, afterSeq, limit }),
    await saver.namespaces({ threadId, afterSeq, after, limit }),
    await saver.threads({ limit }),
  ]);
};

const makers = {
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
} as const satisfies Record<string, Make>;

export type Kind = keyof typeof makers;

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
const atOnce: readonly Kind[] = [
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
  return drawn.map((one) => ({ ...one, [fc.toStringMethod]: () => one.kind }));
}

/** Generates mostly sequential operations, with occasional concurrent groups of two or three. */
export const operations = (max: number): fc.Arbitrary<(Operation | readonly Operation[])[]> =>
  fc.array(
    fc.oneof(
      { weight: 8, arbitrary: arbitrary(Object.keys(makers) as Kind[]) },
      { weight: 1, arbitrary: fc.array(arbitrary(atOnce), { minLength: 2, maxLength: 3 }) },
    ),
    { minLength: 1, maxLength: max, size: "max" },
  );

export function generateCall(known: ModelState, { kind, dice }: Operation): Promise<Call | undefined> {
  return makers[kind](known, new Dice(dice));
}
