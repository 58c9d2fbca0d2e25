/**
 * Pauses one client in the middle of an operation while others continue, then checks that the results are linearizable.
 */
import { MemorySaver } from "../../../src/checkpoint/memory/memory-saver.ts";
import type { Saver } from "../../../src/checkpoint/saver.ts";
import { initialState } from "../../../src/run/lifecycle/state-transitions.ts";
import { captureResult, prepareThreads, serializeResult, spec } from "../../e2e/faults/saver-operations.ts";
import { Gate, type PausingStore } from "./pausable-stores.ts";
import { elsewhere, type Move, type MoveContext, type Scenario } from "./pause-scenarios.ts";

/** What happens to the paused client: it resumes, another client retries in its place, or both. */
export type Fate = "resumes" | "crashes" | "resumes after retry";

export interface TrialPlan {
  readonly scene: Scenario;
  readonly held: Move;
  /** The calls that another client makes during the pause, up to the first error. */
  readonly row: readonly Move[];
  readonly fate: Fate;
  /** True if the paused client created the thread and has it cached. */
  readonly knows: boolean;
}

export function titleOf({ scene, held, row, fate, knows }: TrialPlan): string {
  const others = row.map(({ name }) => name).join(", ");
  return `${scene.thread}: ${held.name} | ${others} | ${fate}${knows ? "" : ", cold cache"}`;
}

const referencePrefix = prefixOf(0);

export function prefixOf(trial: number): string {
  return `${String(trial).padStart(7, "0")}-`;
}

/**
 * Returns "" on success, a diff against the closest valid outcome on failure, or undefined if the call ended before the
 * pause.
 */
export async function runTrial(
  plot: TrialPlan,
  store: PausingStore,
  prefix: string,
  after: number,
): Promise<string | undefined> {
  const { scene, held, row, fate, knows } = plot;
  const gate = new Gate();
  const [slow, quick, last] = [store.open(gate), store.open(), store.open()];
  await prepareThreads(knows ? slow : quick, prefix, [scene.thread]);
  for (const saver of [slow, quick, last]) await saver.head("any");
  const { reached, open } = gate.close(after, fate === "crashes");
  let over = false;
  const late = performMove(held, slow, prefix).finally(() => {
    over = true;
  });
  await Promise.race([reached, late]);
  if (over) return undefined;
  const answers: string[] = [];
  const made: Move[] = [];
  const ask = async (move: Move, saver: Saver) => {
    answers.push(await performMove(move, saver, prefix));
    made.push(move);
  };
  for (const move of row) {
    await ask(move, quick);
    if (answers.at(-1)!.startsWith("throws")) break;
  }
  if (fate !== "resumes") await ask(held, last);
  if (fate !== "crashes") {
    open();
    answers.push(await late);
  }
  answers.push(await snapshotStore(last, prefix, scene));
  const found = answers.map((text) => text.replaceAll(prefix, referencePrefix));
  const allowed = await outcomes(plot, made);
  return allowed.some((one) => one.every((text, at) => text === found[at])) ? "" : difference(found, allowed);
}

async function outcomes({ scene, held, fate }: TrialPlan, made: readonly Move[]): Promise<string[][]> {
  const found: string[][] = [];
  for (let at = fate === "crashes" ? -1 : 0; at <= made.length; at++) {
    const saver = new MemorySaver();
    await prepareThreads(saver, referencePrefix, [scene.thread]);
    const answers: string[] = [];
    let own = "";
    for (const [index, move] of [...made, undefined].entries()) {
      if (index === at) own = await performMove(held, saver, referencePrefix);
      if (move) answers.push(await performMove(move, saver, referencePrefix));
    }
    found.push([...answers, ...(fate === "crashes" ? [] : [own]), await snapshotStore(saver, referencePrefix, scene)]);
  }
  return found;
}

/** Ignores `created`, since either client may complete an admission. */
async function performMove(move: Move, saver: Saver, prefix: string): Promise<string> {
  const world: MoveContext = { saver, prefix, was: (run) => recordOf(prefix, run) };
  return (await captureResult(move.act(world))).replace(/"created":(true|false),/, "");
}

/** Returns the record that `prepareThreads` creates. */
async function recordOf(prefix: string, run: string) {
  const saver = new MemorySaver();
  await prepareThreads(saver, prefix, ["queued", "busy", "idle"]);
  const found = await saver.getRun(`${prefix}${run}`);
  return found ?? { spec: spec(prefix, run, "new"), state: initialState("c1"), ticket: 1, active: true, headSeq: 0 };
}

/** Snapshots the threads and the run index, and checks that active runs can be claimed. */
async function snapshotStore(saver: Saver, prefix: string, { thread }: Scenario): Promise<string> {
  const shown: unknown[] = [];
  for (const threadId of [thread, elsewhere].map((name) => `${prefix}${name}`)) {
    // An interrupted prune may leave extra values in pruned commits. The next prune removes them.
    const commits = (await saver.commits({ threadId, afterSeq: 0, limit: 100 })).filter(({ hollow }) => !hollow);
    const runs = await saver.listRuns({ threadId, limit: 100 });
    shown.push(await saver.head(threadId), commits, await saver.list({ threadId, limit: 100 }), runs);
  }
  const live = await saver.listRuns({ statuses: ["queued", "running"], after: prefix, limit: 5 });
  const own = live.filter((record) => record.spec.runId.startsWith(prefix));
  const claims: unknown[] = [];
  for (const { spec: one, state } of own.filter(({ active }) => active)) {
    const { threadId, runId } = one;
    const claim = { threadId, runId, attempt: state.attempt, owner: "last", nonce: `last-${runId}`.padEnd(22, ".") };
    claims.push(await saver.claim(claim));
  }
  return serializeResult([shown, own, claims]);
}

/** How much text to show around the first difference. */
const shownChars = 300;

function difference(found: readonly string[], allowed: readonly (readonly string[])[]): string {
  const same = (one: readonly string[]) => one.reduce((sum, text, at) => sum + common(text, found[at]!), 0);
  const nearest = allowed.toSorted((a, b) => same(b) - same(a))[0]!;
  const lines = found.flatMap((text, at) => {
    const theirs = nearest[at]!;
    if (text === theirs) return [`  as expected: ${text.slice(0, 80)}`];
    const from = Math.max(0, common(text, theirs) - 100);
    return [
      `  received …${text.slice(from, from + shownChars)}`,
      `  expected …${theirs.slice(from, from + shownChars)}`,
    ];
  });
  return lines.join("\n");
}

/** Returns the length of the common prefix, as a measure of similarity. */
function common(one: string, other: string): number {
  let at = 0;
  while (at < one.length && one[at] === other[at]) at += 1;
  return at;
}
