// A failover that loses writes to the companion thread must not leave a finished run without its state (P32).
import { entrypoint, interrupt, START, StateGraph, task } from "@langchain/langgraph";
import { expect, it } from "vitest";
import { fromLangGraph, type LangGraphGraph } from "../../../adapters/langgraph/mod.ts";
import { MemorySaver, MemoryStore, type Saver, systemPorts } from "../../../src/mod.ts";
import { buildRunSpec } from "../../../src/run/request/build-run-spec.ts";
import { isTerminal, type RunSpec } from "../../../src/run/run-record.ts";
import { decodeValue, encodeValue } from "../../../src/storage/checkpoint/codec/state-codec.ts";
import type { OpenInterrupt } from "../../../src/storage/checkpoint/decode-stored-interrupts.ts";
import { loadRunResult } from "../../../src/storage/checkpoint/load-run-result.ts";
import { overrideMethods } from "../../../src/util/override-methods.ts";
import { snapshotStore } from "../../simulation/cluster/store-failovers.ts";
import { isLong } from "../../support/seed.ts";
import { executeAttempt } from "./execute-attempt.ts";
import { State } from "./sample-graphs.ts";

/** Runs a graph on a store that loses `lostCount` consecutive writes of one run, starting with write number `firstLost`. */
class FailingOverThread {
  readonly graph: LangGraphGraph;
  writeCount = 0;
  readonly #memory = new MemoryStore();
  readonly #store = new MemorySaver({ store: this.#memory });
  readonly #saver: Saver;
  #restore: (() => void) | undefined;

  constructor(source: unknown, firstLost: number, lostCount: number) {
    const store = this.#store;
    this.graph = fromLangGraph(source, { name: "graph", checkpointer: store });
    const write = async <T>(call: () => T): Promise<Awaited<T>> => {
      if (++this.writeCount === firstLost) this.#restore = snapshotStore(this.#memory);
      const result = call();
      if (this.writeCount === firstLost + lostCount - 1) this.#restore?.();
      return await result;
    };
    this.#saver = overrideMethods<Saver, Saver>(store, {
      admit: (admission) => write(() => store.admit(admission)),
      commit: (batch) => write(() => store.commit(batch)),
      putWrites: (batch) => write(() => store.putWrites(batch)),
    });
  }

  /** Returns the run's output and its first question. */
  async run(kind: RunSpec["kind"], input: unknown): Promise<{ values: unknown; question: unknown }> {
    const { plan } = this.graph;
    const spec = buildRunSpec({ threadId: "t", graph: plan, kind, input: encodeValue(input) }, systemPorts);
    let { record } = await this.#store.admit({ spec, coordinator: null, whenBusy: "reject" });
    while (!isTerminal(record.state.status))
      record = await executeAttempt(this.#store, record, { plan, saver: this.#saver });
    this.#restore = undefined;
    const end = await loadRunResult(this.#store, spec.runId, "t", record.state);
    expect(end.error).toBeUndefined();
    const [first] = (end.interrupts ? decodeValue(end.interrupts) : []) as OpenInterrupt[];
    return { values: decodeValue(end.values!), question: first?.value };
  }

  async readState(): Promise<unknown> {
    return (await this.graph.getState({ threadId: "t" })).values;
  }
}

/** Lists the failovers under which `check` fails. The thread has had one run before. */
async function listFailures(source: unknown, check: (thread: FailingOverThread) => Promise<void>): Promise<string[]> {
  const failures: string[] = [];
  for (const lostCount of isLong ? [1, 2, 3, 4, 5, 6] : [1, 3]) {
    for (let firstLost = 1; ; firstLost++) {
      const thread = new FailingOverThread(source, firstLost, lostCount);
      await thread.graph.invoke({ log: [] }, { threadId: "t" });
      await check(thread).catch((error) => failures.push(`${lostCount} lost from write ${firstLost}: ${error}`));
      if (thread.writeCount <= firstLost) break;
    }
  }
  return failures;
}

const singleNode = (node: () => { log: string[] }) =>
  new StateGraph(State).addNode("node", node).addEdge(START, "node");
const replying = singleNode(() => ({ log: ["reply"] }));

it("keeps a run's answer and a state update", async () => {
  const failures = await listFailures(replying, async (thread) => {
    const log = ["reply", "in", "reply"];
    expect((await thread.run("input", { log: ["in"] })).values).toEqual({ log });
    expect(await thread.readState()).toEqual({ log });
    await thread.run("update", { kind: "update", values: { log: ["edit"] } });
    expect(await thread.readState()).toEqual({ log: [...log, "edit"] });
  });
  expect(failures).toEqual([]);
});

it("gives each answer to its own question", async () => {
  const asking = singleNode(() => ({ log: ["look?", "delete?"].map((text) => `${text} ${interrupt(text)}`) }));
  const failures = await listFailures(asking, async (thread) => {
    expect((await thread.run("resume", { kind: "one", value: "yes" })).question).toBe("delete?");
    await thread.run("resume", { kind: "one", value: "no" });
    expect(await thread.readState()).toEqual({ log: ["look? yes", "delete? no"] });
  });
  expect(failures).toEqual([]);
});

it("keeps the task result that a question was about", async () => {
  const draw = task("draw", async () => crypto.randomUUID());
  const approving = entrypoint("approving", async () => {
    const drawn = await draw();
    interrupt(drawn);
    return { drawn };
  });
  const failures = await listFailures(approving, async (thread) => {
    const { question } = await thread.run("input", { log: [] });
    await thread.run("resume", { kind: "one", value: "yes" });
    expect(await thread.readState()).toEqual({ drawn: question });
  });
  expect(failures).toEqual([]);
});
