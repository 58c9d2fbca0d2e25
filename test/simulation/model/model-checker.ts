/**
 * Compares a saver with the memory store. It tracks several reference stores while more than one ordering of concurrent
 * calls explains the results.
 */

import { MemorySaver } from "../../../src/checkpoint/memory/memory-saver.ts";
import { MemoryStore } from "../../../src/checkpoint/memory/memory-store.ts";
import type { Saver } from "../../../src/checkpoint/saver.ts";
import { end } from "../../../src/run/lifecycle/state-transitions.ts";
import { isTerminal } from "../../../src/run/record.ts";
import { canonical, canonicalResult } from "./canonical-result.ts";
import { type Call, generateCall, type Operation } from "./generate-operations.ts";
import { ModelState } from "./model-state.ts";

const logMax = 40;
/** How much text to show around the first difference. */
const shownChars = 300;

export class ModelChecker {
  readonly known: ModelState;
  readonly #clients: readonly Saver[];
  #stores: readonly MemoryStore[];
  readonly #log: string[] = [];
  /** Call counts by operation and outcome. */
  readonly seen: Map<string, number> = new Map();
  calls = 0;
  /** The number of concurrent call groups. */
  groups = 0;

  constructor(clients: readonly Saver[], prefix: string) {
    this.#clients = clients;
    this.#stores = [new MemoryStore()];
    this.known = new ModelState(prefix, this.#stores[0]!, clients[0]!.kind !== "s3");
  }

  /** Throws if no ordering of the calls explains their results. */
  async run(steps: readonly (Operation | readonly Operation[])[]): Promise<void> {
    for (const step of steps) {
      const operations = "kind" in step ? [step] : step;
      const calls: { call: Call; client: number }[] = [];
      for (const operation of operations) {
        const call = await generateCall(this.known, operation);
        if (call) calls.push({ call, client: operation.client });
      }
      const together = calls.filter(({ call }) => operations.length === 1 || call.single);
      if (together.length > 0) await this.#together(together);
      for (const one of calls) if (!together.includes(one)) await this.#together([one]);
    }
  }

  async #together(all: readonly { call: Call; client: number }[]): Promise<void> {
    this.calls += all.length;
    if (all.length > 1) this.groups += 1;
    const answers = await Promise.all(
      all.map(({ call, client }, index) => {
        const own = all.length === 1 ? client : client + index;
        return canonicalResult(call.perform(this.#clients[own % this.#clients.length]!));
      }),
    );
    all.forEach(({ call }, index) => {
      this.#note(call.text.split(" ", 1)[0]!, answers[index]!);
      this.#log.push(`${all.length > 1 ? "  concurrent: " : ""}${call.text} -> ${answers[index]!.slice(0, 160)}`);
    });
    const found = new Map<string, MemoryStore>();
    let expected: string[] = [];
    for (const store of this.#stores) {
      for (const order of orders(all.length)) {
        const copy = all.length === 1 ? store : copied(store);
        const theirs = new Array<string>(all.length);
        for (const index of order) {
          theirs[index] = await canonicalResult(all[index]!.call.perform(new MemorySaver({ store: copy })));
        }
        expected = theirs;
        if (theirs.every((answer, index) => answer === answers[index])) found.set(stateOf(copy), copy);
      }
    }
    if (found.size === 0) this.#fail(answers, expected);
    this.#stores = [...found.values()];
    this.known.refer(this.#stores[0]!);
  }

  #note(kind: string, answer: string): void {
    const codes = answer.startsWith("[") ? answer.matchAll(/"error":"(\w+)"|"ok":(true)/g) : [];
    const found = [...codes].map(([, code]) => code ?? "ok");
    const empty = answer === "undefined" || answer === "[]" || answer === "0";
    const ways = found.length > 0 ? found : [answer.startsWith("throws") ? answer.slice(7) : empty ? "nothing" : "ok"];
    for (const way of ways) this.seen.set(`${kind} ${way}`, (this.seen.get(`${kind} ${way}`) ?? 0) + 1);
  }

  #fail(answers: readonly string[], expected: readonly string[]): never {
    const lines = answers.map((answer, index) => {
      const theirs = expected[index]!;
      const at = [...answer].findIndex((char, place) => char !== theirs[place]);
      const from = Math.max(0, (at < 0 ? answer.length : at) - shownChars);
      const shown = (text: string) => `${from > 0 ? "…" : ""}${text.slice(from, from + 2 * shownChars)}`;
      return `received ${shown(answer)}\nexpected ${shown(theirs)}`;
    });
    const last = this.#log.slice(-logMax).join("\n");
    throw new Error(`${lines.join("\n")}\nafter ${this.#log.length} calls, ending with:\n${last}`);
  }

  /** Compares all observable state, thread by thread. */
  async compareState(): Promise<void> {
    const show = (text: string, perform: (saver: Saver) => Promise<unknown>) =>
      this.#together([{ client: this.calls, call: { text, perform, single: true } }]);
    for (const threadId of this.known.threads) {
      await show(`head ${threadId}`, (saver) => saver.head(threadId));
      await show(`commits ${threadId}`, (saver) => saver.commits({ threadId, afterSeq: 0, limit: 1000 }));
      const spaces = await this.known.reference.namespaces({ threadId, afterSeq: 0, limit: 1000 });
      for (const ns of ["", ...spaces]) {
        await show(`list ${threadId} ${ns}`, (saver) => saver.list({ threadId, ns, limit: 1000 }));
        await show(`get ${threadId} ${ns}`, (saver) => saver.get(threadId, ns));
      }
    }
    for (const { runId } of this.known.specs) await show(`getRun ${runId}`, (saver) => saver.getRun(runId));
    await show("listRuns", (saver) => saver.listRuns({ limit: 1000 }));
    await show("threads", (saver) => saver.threads({ limit: 1000 }));
  }

  /** Cancels unfinished runs and expires all threads, leaving an empty store for the next model run. */
  async tidyUp(): Promise<void> {
    const outcome = { checkpointId: null };
    for (const { runId } of this.known.specs) {
      const record = await this.known.reference.getRun(runId);
      if (!record || isTerminal(record.state.status)) continue;
      const next = end(record, "cancelled", outcome);
      const perform = (saver: Saver) => saver.updateRun(runId, next);
      await this.#together([{ client: 0, call: { text: `end ${runId}`, perform, single: true } }]);
    }
    const perform = (saver: Saver) => saver.expire({ beforeMs: Number.MAX_SAFE_INTEGER, limit: 1000 });
    await this.#together([{ client: 0, call: { text: "expire all", perform, single: true } }]);
    await this.compareState();
  }
}

const allOrders: readonly (readonly (readonly number[])[])[] = [
  [[]],
  [[0]],
  [
    [0, 1],
    [1, 0],
  ],
  [
    [0, 1, 2],
    [0, 2, 1],
    [1, 0, 2],
    [1, 2, 0],
    [2, 0, 1],
    [2, 1, 0],
  ],
];

function orders(count: number): readonly (readonly number[])[] {
  return allOrders[count]!;
}

function copied(store: MemoryStore): MemoryStore {
  const copy = new MemoryStore();
  for (const [id, thread] of store.threads) copy.threads.set(id, structuredClone(thread));
  for (const [id, { thread: _thread, ...run }] of store.runs) {
    copy.runs.set(id, { ...structuredClone(run), thread: copy.threads.get(run.spec.threadId)! });
  }
  return copy;
}

/** Includes the rows explicitly, since their fields are private and two deletion orders may differ only there. */
function stateOf({ threads, runs }: MemoryStore): string {
  const rows = new Map([...threads].map(([id, thread]) => [id, [...thread.rows.values()]]));
  return canonical([threads, runs, rows]);
}
