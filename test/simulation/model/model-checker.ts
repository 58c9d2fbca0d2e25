/**
 * Compares a saver with the memory store. It tracks several reference stores while more than one ordering of concurrent
 * calls explains the results.
 */

import { end } from "../../../src/run/lifecycle/state-transitions.ts";
import { isTerminal } from "../../../src/run/run-record.ts";
import { MemorySaver } from "../../../src/storage/checkpoint/memory/memory-saver.ts";
import { MemoryStore } from "../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { canonical, canonicalResult } from "./canonical-result.ts";
import { type Call, generateCall, type Operation } from "./generate-operations.ts";
import { ModelState } from "./model-state.ts";

const maxLogLines = 40;
/** How much text to show around the first difference. */
const shownChars = 300;

export class ModelChecker {
  readonly model: ModelState;
  readonly #clients: readonly Saver[];
  #stores: readonly MemoryStore[];
  readonly #log: string[] = [];
  /** Call counts by operation and outcome. */
  readonly outcomeCounts: Map<string, number> = new Map();
  calls = 0;
  /** The number of concurrent call groups. */
  groups = 0;

  constructor(clients: readonly Saver[], prefix: string) {
    this.#clients = clients;
    this.#stores = [new MemoryStore()];
    this.model = new ModelState(prefix, this.#stores[0]!, clients[0]!.kind !== "s3");
  }

  /** Throws if no ordering of the calls explains their results. */
  async run(steps: readonly (Operation | readonly Operation[])[]): Promise<void> {
    for (const step of steps) {
      const operations = "kind" in step ? [step] : step;
      const calls: { call: Call; client: number }[] = [];
      for (const operation of operations) {
        const call = await generateCall(this.model, operation);
        if (call) calls.push({ call, client: operation.client });
      }
      const concurrent = calls.filter(({ call }) => operations.length === 1 || call.atomic);
      if (concurrent.length > 0) await this.#runConcurrently(concurrent);
      for (const entry of calls) if (!concurrent.includes(entry)) await this.#runConcurrently([entry]);
    }
  }

  async #runConcurrently(all: readonly { call: Call; client: number }[]): Promise<void> {
    this.calls += all.length;
    if (all.length > 1) this.groups += 1;
    const results = await Promise.all(
      all.map(({ call, client }, index) => {
        const clientIndex = all.length === 1 ? client : client + index;
        return canonicalResult(call.perform(this.#clients[clientIndex % this.#clients.length]!));
      }),
    );
    all.forEach(({ call }, index) => {
      this.#countOutcome(call.text.split(" ", 1)[0]!, results[index]!);
      this.#log.push(`${all.length > 1 ? "  concurrent: " : ""}${call.text} -> ${results[index]!.slice(0, 160)}`);
    });
    const found = new Map<string, MemoryStore>();
    let expected: string[] = [];
    for (const store of this.#stores) {
      for (const order of permutationsOf(all.length)) {
        const copy = all.length === 1 ? store : cloneStore(store);
        const reference = new Array<string>(all.length);
        for (const index of order) {
          reference[index] = await canonicalResult(all[index]!.call.perform(new MemorySaver({ store: copy })));
        }
        expected = reference;
        if (reference.every((result, index) => result === results[index])) found.set(stateOf(copy), copy);
      }
    }
    if (found.size === 0) this.#fail(results, expected);
    this.#stores = [...found.values()];
    this.model.setReference(this.#stores[0]!);
  }

  #countOutcome(kind: string, result: string): void {
    const codes = result.startsWith("[") ? result.matchAll(/"error":"(\w+)"|"ok":(true)/g) : [];
    const found = [...codes].map(([, code]) => code ?? "ok");
    const empty = result === "undefined" || result === "[]" || result === "0";
    const outcomes =
      found.length > 0 ? found : [result.startsWith("throws") ? result.slice(7) : empty ? "nothing" : "ok"];
    for (const outcome of outcomes)
      this.outcomeCounts.set(`${kind} ${outcome}`, (this.outcomeCounts.get(`${kind} ${outcome}`) ?? 0) + 1);
  }

  #fail(results: readonly string[], expected: readonly string[]): never {
    const lines = results.map((result, index) => {
      const reference = expected[index]!;
      const at = [...result].findIndex((char, offset) => char !== reference[offset]);
      const from = Math.max(0, (at < 0 ? result.length : at) - shownChars);
      const shown = (text: string) => `${from > 0 ? "…" : ""}${text.slice(from, from + 2 * shownChars)}`;
      return `received ${shown(result)}\nexpected ${shown(reference)}`;
    });
    const last = this.#log.slice(-maxLogLines).join("\n");
    throw new Error(`${lines.join("\n")}\nafter ${this.#log.length} calls, ending with:\n${last}`);
  }

  /** Compares all observable state, thread by thread. */
  async compareState(): Promise<void> {
    const compare = (text: string, perform: (saver: Saver) => Promise<unknown>) =>
      this.#runConcurrently([{ client: this.calls, call: { text, perform, atomic: true } }]);
    for (const threadId of this.model.threads) {
      await compare(`head ${threadId}`, (saver) => saver.head(threadId));
      await compare(`commits ${threadId}`, (saver) => saver.commits({ threadId, afterSeq: 0, limit: 1000 }));
      const namespaces = await this.model.reference.namespaces({ threadId, afterSeq: 0, limit: 1000 });
      for (const ns of ["", ...namespaces]) {
        await compare(`list ${threadId} ${ns}`, (saver) => saver.list({ threadId, ns, limit: 1000 }));
        await compare(`get ${threadId} ${ns}`, (saver) => saver.get(threadId, ns));
      }
    }
    for (const { runId } of this.model.specs) await compare(`getRun ${runId}`, (saver) => saver.getRun(runId));
    await compare("listRuns", (saver) => saver.listRuns({ limit: 1000 }));
    await compare("threads", (saver) => saver.threads({ limit: 1000 }));
  }

  /** Cancels unfinished runs and expires all threads, leaving an empty store for the next model run. */
  async cleanUp(): Promise<void> {
    const outcome = { checkpointId: null };
    for (const { runId } of this.model.specs) {
      const record = await this.model.reference.getRun(runId);
      if (!record || isTerminal(record.state.status)) continue;
      const next = end(record, "cancelled", outcome);
      const perform = (saver: Saver) => saver.updateRun(runId, next);
      await this.#runConcurrently([{ client: 0, call: { text: `end ${runId}`, perform, atomic: true } }]);
    }
    const perform = (saver: Saver) => saver.expire({ beforeMs: Number.MAX_SAFE_INTEGER, limit: 1000 });
    await this.#runConcurrently([{ client: 0, call: { text: "expire all", perform, atomic: true } }]);
    await this.compareState();
  }
}

const permutations: readonly (readonly (readonly number[])[])[] = [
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

function permutationsOf(count: number): readonly (readonly number[])[] {
  return permutations[count]!;
}

function cloneStore(store: MemoryStore): MemoryStore {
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
