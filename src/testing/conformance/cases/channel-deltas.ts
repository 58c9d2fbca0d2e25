/** Conformance cases for channels that are stored as a full value plus deltas (`deltas` and `changes`). */
import type { Commit, Saver } from "../../../storage/checkpoint/saver.ts";
import { piecesMax } from "../../../storage/checkpoint/saver.ts";
import { assertFailed, assertOk, check, equal } from "../../assert.ts";
import type { ConformanceCase } from "../conformance-case.ts";
import {
  admitAndClaim,
  advanceHead,
  bytes,
  commitStep,
  dumpThread,
  finishOf,
  type HeldClaim,
  nextCommit,
  type StepOptions,
  text,
} from "../fixtures.ts";

interface DeltaFields {
  readonly deltas: Readonly<Record<string, readonly number[]>>;
  readonly changes?: Readonly<Record<string, Uint8Array>>;
}

function nextDeltaCommit(held: HeldClaim, pieces: DeltaFields, options: StepOptions = {}): Commit {
  const commit = nextCommit(held, { values: {}, ...options });
  return { ...commit, checkpoint: { ...commit.checkpoint!, ...pieces } };
}

async function commitDeltas(
  saver: Saver,
  held: HeldClaim,
  pieces: DeltaFields,
  options: StepOptions = {},
): Promise<void> {
  const commit = nextDeltaCommit(held, pieces, options);
  assertOk(await saver.commit([commit]));
  advanceHead(held, commit);
}

async function readChannels(saver: Saver, threadId: string, id?: string): Promise<Record<string, unknown[]>> {
  const { checkpoint } = (await saver.get(threadId, "", id))!;
  const all = Object.entries(checkpoint.values).map(([name, value]): [string, unknown[]] => {
    const pieces = Object.hasOwn(checkpoint.pieces, name) ? checkpoint.pieces[name]! : [];
    return [name, [text(value), ...pieces.map(text)]];
  });
  return Object.fromEntries(all);
}

const returnsDeltasInOrder: ConformanceCase = {
  description: "returns each checkpoint's deltas in list order",
  name: "pieces come back in the order of their list, for each checkpoint those that it names",
  rules: ["port"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver);
    const { threadId } = held;
    await commitStep(saver, held, { checkpointId: "one", values: { list: bytes("full") } });
    await commitDeltas(saver, held, { deltas: { list: [2] }, changes: { list: bytes("2") } }, { checkpointId: "two" });
    await commitDeltas(
      saver,
      held,
      { deltas: { list: [2, 3] }, changes: { list: bytes("3") } },
      { checkpointId: "three" },
    );
    await commitDeltas(saver, held, { deltas: { list: [2, 3] } }, { checkpointId: "four" });
    // A merged delta replaces the earlier deltas in the list.
    await commitDeltas(
      saver,
      held,
      { deltas: { list: [5] }, changes: { list: bytes("2 3 5") } },
      { checkpointId: "five" },
    );
    await commitStep(saver, held, { checkpointId: "six", values: { list: bytes("whole again") } });
    const other = await open();
    equal((await readChannels(other, threadId, "one")).list, ["full"], "one");
    equal((await readChannels(other, threadId, "two")).list, ["full", "2"], "two");
    equal((await readChannels(other, threadId, "three")).list, ["full", "2", "3"], "three");
    equal(
      (await readChannels(other, threadId, "four")).list,
      ["full", "2", "3"],
      "checkpoint four, which wrote nothing",
    );
    equal(
      (await readChannels(other, threadId, "five")).list,
      ["full", "2 3 5"],
      "checkpoint five, with a merged delta",
    );
    equal((await readChannels(other, threadId)).list, ["whole again"], "current");
    equal((await other.get(threadId, "", "three"))?.checkpoint.deltas?.list, [2, 3], "list of commits");
    const listed = await other.list({ threadId, limit: 10 });
    equal(
      listed.map(({ checkpoint }) => (checkpoint.pieces.list ?? []).map(text)),
      [[], ["2 3 5"], ["2", "3"], ["2", "3"], ["2"], []],
      "deltas of listed checkpoints",
    );
  },
};

const forkReadsOwnDeltas: ConformanceCase = {
  description: "a fork reads only the deltas of its own branch",
  name: "a fork reads the pieces of its own line",
  rules: ["P8", "port"],
  async run({ open }) {
    const saver = await open();
    const first = await admitAndClaim(saver);
    const { threadId } = first;
    await commitStep(saver, first, { checkpointId: "one", values: { list: bytes("full") } });
    const { versions } = first;
    await commitDeltas(
      saver,
      first,
      { deltas: { list: [2] }, changes: { list: bytes("a2") } },
      { checkpointId: "two" },
    );
    await commitDeltas(
      saver,
      first,
      { deltas: { list: [2, 3] }, changes: { list: bytes("a3") } },
      { checkpointId: "three", finish: finishOf(first) },
    );
    const fork = await admitAndClaim(saver, { threadId, fromCheckpointId: "two" });
    fork.versions = versions;
    const own = { deltas: { list: [2, 4] }, changes: { list: bytes("b4") } };
    await commitDeltas(saver, fork, own, { checkpointId: "fork", parentId: "two" });
    const other = await open();
    equal((await readChannels(other, threadId)).list, ["full", "a2", "b4"], "deltas of the fork");
    equal((await readChannels(other, threadId, "three")).list, ["full", "a2", "a3"], "deltas of the original branch");
  },
};

const rejectsInvalidDeltaLists: ConformanceCase = {
  description: "rejects an invalid delta list, names the channel and stores nothing",
  name: "a list of pieces that could not be read back is refused, naming the channel, and nothing of it is stored",
  rules: ["port"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver);
    await commitStep(saver, held, { values: { list: bytes("full") } });
    await commitDeltas(saver, held, { deltas: { list: [2] }, changes: { list: bytes("2") } });
    const before = await dumpThread(saver, held.threadId, [held.runId]);
    const long = Array.from({ length: piecesMax + 1 }, (_, index) => index + 2);
    const wrong: [string, DeltaFields, StepOptions?][] = [
      ["out of order", { deltas: { list: [3, 2] }, changes: { list: bytes("x") } }],
      ["delta not newer than the full value", { deltas: { list: [1, 3] }, changes: { list: bytes("x") } }],
      ["delta from a future commit", { deltas: { list: [4] } }],
      ["non-integer commit number", { deltas: { list: [2.5, 3] }, changes: { list: bytes("x") } }],
      ["empty", { deltas: { list: [] } }],
      ["too long", { deltas: { list: long } }],
      ["listed delta missing from changes", { deltas: { list: [2, 3] } }],
      ["change missing from deltas", { deltas: { list: [2] }, changes: { list: bytes("x") } }],
      [
        "delta and full value in one commit",
        { deltas: { list: [3] }, changes: { list: bytes("x") } },
        { values: { list: bytes("y") } },
      ],
    ];
    for (const [what, pieces, options] of wrong) {
      const results = await saver.commit([nextDeltaCommit(held, pieces, options)]);
      assertFailed(results, "InvalidArgument");
      const [result] = results;
      const named = result?.ok === false && result.error.message.includes("list");
      check(named, `${what}: an error that names the channel`);
    }
    equal(await dumpThread(saver, held.threadId, [held.runId]), before, "store after refused commits");
    await commitDeltas(saver, held, { deltas: { list: [2, 3] }, changes: { list: bytes("3") } });
    equal((await readChannels(saver, held.threadId)).list, ["full", "2", "3"], "deltas after the next valid commit");
  },
};

const readsLongestDeltaChain: ConformanceCase = {
  description: "round-trips a channel with the maximum number of deltas",
  name: "a channel of as many pieces as there may be comes back whole",
  rules: ["port"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver);
    await commitStep(saver, held, { values: { list: bytes("full") } });
    const seqs: number[] = [];
    for (let seq = 2; seq < piecesMax + 2; seq++) {
      seqs.push(seq);
      await commitDeltas(saver, held, { deltas: { list: [...seqs] }, changes: { list: bytes(String(seq)) } });
    }
    equal((await readChannels(await open(), held.threadId)).list, ["full", ...seqs.map(String)], "pieces");
  },
};

export const deltaCases: readonly ConformanceCase[] = [
  returnsDeltasInOrder,
  forkReadsOwnDeltas,
  rejectsInvalidDeltaLists,
  readsLongestDeltaChain,
];
