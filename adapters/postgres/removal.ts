/**
 * Takes checkpoints out of a thread by a plan that was made between reading and deleting. Each statement compares, under
 * the lock of the thread's head, whether that still is as it was read; where not, a new plan is made. Newest rows go
 * first: what a checkpoint is made of lies in older ones, so that between two statements all that is left can be read.
 */

import { packChanged, unpackChanged } from "../../src/checkpoint/pack.ts";
import { readVersions, type Versions } from "../../src/checkpoint/pieces.ts";
import { type HistoryRow, type Needs, type Pruning, trimmed } from "../../src/checkpoint/prune.ts";
import { checkIdle } from "../../src/checkpoint/refusals.ts";
import { AgentmaticError } from "../../src/errors.ts";
import type { Parameter } from "./client.ts";
import { beingDeleted } from "./deletion.ts";
import { byteArray, intArray } from "./literals.ts";
import { bytes, json } from "./rows.ts";
import type { Store } from "./store.ts";

/** Rows of one statement, and bytes of values that are read and written again for one. */
const rowsMax = 250;
const bytesMax = 8 * 1024 * 1024;
/** Rows of the index that one statement reads. */
const pageMax = 5_000;
/** Plans that are made anew because others changed the thread meanwhile. */
const plansMax = 8;
/** The same, with those that gave way to another removal: each of these has left less to do. */
const roundsMax = 1_000;

/** A thread's head as far as a removal compares it; each of the four only grows, or the epoch does. */
export interface Standing {
  readonly seen: readonly Parameter[];
  /** Of its row (`xmin`), which alone tells of other removals: as the last statement of this one has left it. */
  version: string;
  readonly checkpointId: string | null;
  readonly activeRun: string | null;
}

/**
 * Calls `work` until it has gone through without another change of the thread, which it says by true. Does nothing for
 * a thread that is not there. Throws `ThreadBusy` with a live run, `Unavailable` where others change it all the time.
 */
export async function whileSeen(
  store: Store,
  threadId: string,
  work: (standing: Standing) => Promise<boolean>,
): Promise<void> {
  const heads = new Set<string>();
  let rounds = 0;
  for (; rounds < roundsMax && heads.size < plansMax; rounds++) {
    const [row] = await store.client.run(store.statements.standing, [threadId]);
    if (!row) return;
    const [epoch, seq, tickets, touchedMs, checkpointId, activeRun, version] = row;
    checkIdle(threadId, activeRun as string | null);
    const standing: Standing = {
      seen: [epoch, seq, tickets, touchedMs].map(String),
      version: String(version),
      checkpointId: checkpointId as string | null,
      activeRun: activeRun as string | null,
    };
    if (await work(standing)) return;
    heads.add(standing.seen.join());
  }
  throw new AgentmaticError("Unavailable", `thread ${threadId}: others changed it ${rounds} times meanwhile`);
}

/** Removes rows where the head is as it was seen. Answers how many checkpoints those were, or false: plan again. */
async function removeAsSeen(
  store: Store,
  threadId: string,
  standing: Standing,
  more: readonly Parameter[],
  onLost: () => void,
): Promise<number | false> {
  const [row] = await store.client.run(store.statements.remove, [threadId, ...standing.seen, ...more], { onLost });
  if (row?.[0] === "busy") checkIdle(threadId, row[1] as string | null);
  if (row?.[0] === "deleting") throw beingDeleted(threadId);
  if (row?.[0] !== "ok") return false;
  standing.version = String(row[3]);
  return Number(row[2]);
}

/** A row, with its versions as they are stored: a thread's rows are many, and few are looked into. */
export class IndexRow implements HistoryRow {
  readonly seq: number;
  readonly ns: string;
  readonly checkpointId: string;
  readonly runId: string;
  readonly atMs: number;
  readonly hollow: boolean;
  /** Of its values and pieces. */
  readonly bytes: number;
  readonly #versions: Uint8Array;

  constructor([seq, ns, checkpointId, runId, versions, atMs, hollow, size]: readonly unknown[]) {
    this.seq = Number(seq);
    this.ns = String(ns);
    this.checkpointId = String(checkpointId);
    this.runId = String(runId);
    this.#versions = bytes(versions);
    this.atMs = Math.abs(Number(atMs ?? 0));
    this.hollow = hollow === true;
    this.bytes = Number(size);
  }

  get versions(): Versions["versions"] {
    return readVersions(json(this.#versions)).versions;
  }

  get deltas(): NonNullable<Versions["deltas"]> {
    return readVersions(json(this.#versions)).deltas ?? {};
  }
}

/** The index of a thread's commits, oldest first. */
export async function indexOf(store: Store, threadId: string): Promise<readonly IndexRow[]> {
  const found: IndexRow[] = [];
  for (;;) {
    const rows = await store.client.run(store.statements.index, [threadId, found.at(-1)?.seq ?? 0, pageMax]);
    for (const row of rows) found.push(new IndexRow(row));
    if (rows.length < pageMax) return found;
  }
}

interface Step {
  readonly row: IndexRow;
  /** What of it stays; undefined: it goes as a whole. */
  readonly needs: Needs | undefined;
}

interface TakeOptions {
  /** Hears how many checkpoints are gone, statement by statement. */
  readonly count?: ((gone: number) => void) | undefined;
  /** A run whose record goes together with the last of them. */
  readonly runId?: string;
}

/** Carries a plan out, in bounded statements. False: the thread changed meanwhile, make another plan. */
export async function take(
  store: Store,
  threadId: string,
  standing: Standing,
  rows: readonly IndexRow[],
  plan: Pruning,
  options: TakeOptions = {},
): Promise<boolean> {
  const removed = new Set(plan.removed);
  const steps: Step[] = [];
  for (const row of rows.toReversed()) {
    const needs = plan.hollow.get(row.seq);
    if (needs || removed.has(row.seq)) steps.push({ row, needs });
  }
  for (let at = 0; ; ) {
    const batch = batchFrom(steps, at);
    at += batch.length;
    if (at === steps.length) return takeBatch(store, threadId, standing, batch, options);
    if (!(await takeBatch(store, threadId, standing, batch, { count: options.count }))) return false;
  }
}

function batchFrom(steps: readonly Step[], from: number): readonly Step[] {
  let size = 0;
  let to = from;
  while (to < steps.length && to - from < rowsMax && size <= bytesMax) {
    const step = steps[to]!;
    if (isRead(step)) size += step.row.bytes;
    to += 1;
  }
  return steps.slice(from, to);
}

async function takeBatch(
  store: Store,
  threadId: string,
  standing: Standing,
  batch: readonly Step[],
  { count, runId }: TakeOptions,
): Promise<boolean> {
  const kept = await keptOf(store, threadId, batch.filter(isRead));
  // A row that was hollow already and of which all is needed stays as it is.
  const steps = batch.filter(({ row, needs }) => !(needs && row.hollow && kept.get(row.seq) === undefined));
  if (steps.length === 0 && runId === undefined) return true;
  let lost = false;
  const parameters = [
    intArray(steps.map(({ row }) => row.seq)),
    `{${steps.map(({ needs }) => needs !== undefined)}}`,
    byteArray(steps.map(({ row }) => kept.get(row.seq) ?? null)),
    standing.version,
    runId ?? null,
  ];
  const gone = await removeAsSeen(store, threadId, standing, parameters, () => {
    lost = true;
  });
  if (gone !== false) count?.(gone);
  // The try whose answer was lost may itself have been the change.
  else if (lost) count?.(await goneOf(store, threadId, steps));
  return gone !== false;
}

/** How many of these checkpoints are not there any more. */
async function goneOf(store: Store, threadId: string, steps: readonly Step[]): Promise<number> {
  const rows = await indexOf(store, threadId);
  const there = new Set(rows.filter(({ hollow }) => !hollow).map(({ seq }) => seq));
  return steps.filter(({ row }) => !row.hollow && !there.has(row.seq)).length;
}

/** Whether its values must be read to know what is left of them: not where all of them are needed. */
function isRead({ row, needs }: Step): boolean {
  if (!needs) return false;
  return row.hollow || !equal(writtenBy(row), needs);
}

/** The channels that a commit wrote: those whose newest value or piece is its own. */
function writtenBy({ seq, versions, deltas }: IndexRow): Needs {
  const values = Object.entries(versions).filter(([, version]) => version === seq);
  const changes = Object.entries(deltas).filter(([, seqs]) => seqs.at(-1) === seq);
  return { values: new Set(values.map(([name]) => name)), changes: new Set(changes.map(([name]) => name)) };
}

function equal(a: Needs, b: Needs): boolean {
  const same = (x: ReadonlySet<string>, y: ReadonlySet<string>) =>
    x.size === y.size && [...x].every((one) => y.has(one));
  return same(a.values, b.values) && same(a.changes, b.changes);
}

/** What stays of rows' values, by commit number; nothing for a row of which all stays. */
async function keptOf(store: Store, threadId: string, steps: readonly Step[]): Promise<Map<number, Uint8Array>> {
  const kept = new Map<number, Uint8Array>();
  if (steps.length === 0) return kept;
  const wanted = new Map(steps.map(({ row, needs }) => [row.seq, needs!]));
  const rows = await store.client.run(store.statements.written, [threadId, intArray([...wanted.keys()])]);
  for (const [seq, blob] of rows) {
    const { values, changes } = trimmed(unpackChanged(bytes(blob)), wanted.get(Number(seq))!);
    const packed = packChanged(values, changes);
    if (packed.length < bytes(blob).length) kept.set(Number(seq), packed);
  }
  return kept;
}
