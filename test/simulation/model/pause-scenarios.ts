/** Deterministic requests for each thread state, sent to both the tested saver and the reference. */

import { adopt, end, handOff } from "../../../src/run/lifecycle/state-transitions.ts";
import type { RunRecord, RunSpec } from "../../../src/run/run-record.ts";
import type { Admission } from "../../../src/run/store/run-store-interface.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { commitOf, spec, type ThreadName, write } from "../../e2e/faults/saver-operations.ts";

export interface MoveContext {
  readonly saver: Saver;
  /** The prefix of thread and run IDs. */
  readonly prefix: string;
  /** Returns a run's record as it was at the start of the scenario. */
  readonly initialRecord: (run: string) => Promise<RunRecord>;
}

/** One saver call. */
export interface Move {
  readonly name: string;
  act(context: MoveContext): Promise<unknown>;
}

export interface Scenario {
  readonly thread: Extract<ThreadName, "new" | "queued" | "busy" | "idle">;
  readonly moves: readonly Move[];
  /** Sequences of calls made by a single client. */
  readonly sequences: readonly (readonly Move[])[];
}

/** A thread that does not exist initially. */
export const elsewhere = "elsewhere";

function admit(
  run: string,
  thread: string,
  how: Admission["whenBusy"] = "enqueue",
  overrides: Partial<RunSpec> = {},
): Move {
  const what = Object.keys(overrides).length > 0 ? " with another input" : "";
  return {
    name: `admit ${run} to ${thread}${what}, ${how}`,
    act: ({ saver, prefix }) =>
      saver.admit({ spec: { ...spec(prefix, run, thread), ...overrides }, coordinator: "c1", whenBusy: how }),
  };
}

function endRun(run: string): Move {
  const act = async ({ saver, prefix, initialRecord }: MoveContext) =>
    saver.updateRun(`${prefix}${run}`, end(await initialRecord(run), "cancelled", { checkpointId: null }));
  return { name: `end ${run}`, act };
}

function reassignRun(run: string, how: "adopt" | "hand off"): Move {
  const act = async ({ saver, prefix, initialRecord }: MoveContext) => {
    const record = await initialRecord(run);
    return saver.updateRun(`${prefix}${run}`, how === "adopt" ? adopt(record, "c2") : handOff(record, "c2", "lost", 0));
  };
  return { name: `${how} ${run}`, act };
}

/** Updates a run with a plausible revision, regardless of its current state. */
function updateRun(run: string): Move {
  const act = async ({ saver, prefix, initialRecord }: MoveContext) => {
    const { state } = await initialRecord(run);
    return saver.updateRun(`${prefix}${run}`, { ...state, status: "queued", coordinator: "c3", revision: 2 });
  };
  return { name: `update ${run}`, act };
}

function claimRun(run: string, thread: string, attempt = 1): Move {
  const act = ({ saver, prefix }: MoveContext) => {
    const nonce = `${prefix}${run}`.padEnd(23, "+");
    return saver.claim({ threadId: `${prefix}${thread}`, runId: `${prefix}${run}`, attempt, owner: "w2", nonce });
  };
  return { name: `claim ${run}, attempt ${attempt}`, act };
}

const deleteRun = (run: string): Move => ({
  name: `deleteRun ${run}`,
  act: ({ saver, prefix }) => saver.deleteRun(`${prefix}${run}`),
});
const deleteThread = (thread: string, run?: string): Move => ({
  name: `deleteThread ${thread}${run ? ` with ${run}` : ""}`,
  act: ({ saver, prefix }) => saver.deleteThread(`${prefix}${thread}`, run && `${prefix}${run}`),
});
const getRun = (run: string): Move => ({
  name: `getRun ${run}`,
  act: ({ saver, prefix }) => saver.getRun(`${prefix}${run}`),
});
const listRuns = (thread: string): Move => ({
  name: `listRuns of ${thread}`,
  act: ({ saver, prefix }) => saver.listRuns({ threadId: `${prefix}${thread}`, limit: 10 }),
});
const prune = (thread: string): Move => ({
  name: `prune ${thread}`,
  act: ({ saver, prefix }) => saver.prune({ threadId: `${prefix}${thread}` }),
});
const history = (thread: string): Move => ({
  name: `list ${thread}`,
  act: ({ saver, prefix }) => saver.list({ threadId: `${prefix}${thread}`, limit: 10 }),
});

const active = { prefix: "", run: "busy-1" };
const commit = (name: string, overrides: Omit<Parameters<typeof commitOf>[3], "seq">): Move => ({
  name,
  act: async ({ saver, prefix }) => saver.commit([commitOf(prefix, active.run, "busy", { seq: 2, ...overrides })]),
});
const putWrites: Move = {
  name: "putWrites",
  act: ({ saver, prefix }) => {
    const { fence } = commitOf(prefix, active.run, "busy", { seq: 2 });
    return saver.putWrites([{ fence, writes: ["t1", "t2"].map((id) => write(prefix, "busy", id)) }]);
  },
};
const renew: Move = {
  name: "renew",
  act: ({ saver, prefix }) => {
    const { fence } = commitOf(prefix, active.run, "busy", { seq: 2 });
    return saver.renew([{ fence, runId: `${prefix}${active.run}` }]);
  },
};
const finish = commit("commit that ends its run", { finish: "succeeded" });

const differentInput = { inputHash: "another" };

export const scenarios: readonly Scenario[] = [
  {
    thread: "new",
    moves: [
      admit("r", "new"),
      admit("r", "new", "reject"),
      admit("r", "new", "enqueue", differentInput),
      admit("r", elsewhere),
      admit("r", elsewhere, "enqueue", differentInput),
      admit("r2", "new", "reject"),
      deleteThread("new"),
      deleteRun("r"),
      getRun("r"),
    ],
    sequences: [
      [admit("r", "new"), claimRun("r", "new")],
      [admit("r2", "new"), admit("r", "new")],
      [admit("r2", "new"), admit("r", "new", "enqueue", differentInput)],
      [admit("r", "new", "enqueue", differentInput), endRun("r"), deleteRun("r")],
    ],
  },
  {
    thread: "queued",
    moves: [
      endRun("queued-1"),
      reassignRun("queued-1", "adopt"),
      claimRun("queued-1", "queued"),
      admit("queued-1", "queued", "reject"),
      admit("queued-1", "queued", "enqueue", differentInput),
      admit("r2", "queued"),
      admit("r2", "queued", "reject"),
      deleteThread("queued"),
      deleteThread("queued", "queued-1"),
      deleteRun("queued-1"),
      getRun("queued-1"),
      listRuns("queued"),
    ],
    sequences: [
      [endRun("queued-1"), deleteRun("queued-1")],
      [endRun("queued-1"), deleteRun("queued-1"), admit("queued-1", "queued")],
      [endRun("queued-1"), deleteRun("queued-1"), admit("queued-1", elsewhere)],
      [endRun("queued-1"), deleteThread("queued"), admit("queued-1", "queued", "enqueue", differentInput)],
      [endRun("queued-1"), admit("r2", "queued", "reject")],
    ],
  },
  {
    thread: "busy",
    moves: [
      commit("commit", { writes: [write("", "busy", "t1")] }),
      finish,
      putWrites,
      renew,
      endRun("busy-1"),
      endRun("busy-2"),
      reassignRun("busy-1", "hand off"),
      claimRun("busy-1", "busy"),
      claimRun("busy-2", "busy"),
      admit("busy-1", "busy", "reject"),
      admit("busy-3", "busy"),
      getRun("busy-1"),
      history("busy"),
    ],
    sequences: [
      [reassignRun("busy-1", "hand off"), claimRun("busy-1", "busy", 2)],
      [endRun("busy-2"), deleteThread("busy", "busy-1")],
      [finish, claimRun("busy-2", "busy")],
      [endRun("busy-2"), finish, deleteRun("busy-1")],
      [endRun("busy-2"), endRun("busy-1"), deleteThread("busy"), admit("busy-1", "busy")],
    ],
  },
  {
    thread: "idle",
    moves: [
      deleteRun("idle-1"),
      deleteThread("idle"),
      prune("idle"),
      updateRun("idle-1"),
      admit("idle-1", "idle"),
      admit("idle-1", "idle", "reject", differentInput),
      admit("idle-1", elsewhere),
      admit("r2", "idle", "reject"),
      getRun("idle-1"),
      listRuns("idle"),
      history("idle"),
    ],
    sequences: [
      [deleteRun("idle-1"), admit("idle-1", "idle")],
      [deleteRun("idle-1"), admit("idle-1", elsewhere, "reject", differentInput)],
      [deleteThread("idle"), admit("idle-1", "idle")],
      [deleteThread("idle"), admit("r2", "idle"), claimRun("r2", "idle")],
      [deleteRun("idle-1"), admit("idle-1", "idle"), claimRun("idle-1", "idle")],
      [admit("r2", "idle"), endRun("r2"), deleteRun("r2")],
    ],
  },
];
