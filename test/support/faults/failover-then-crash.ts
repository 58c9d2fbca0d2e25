/** A store that loses some consecutive writes in a failover, and whose worker dies a few writes later (P32). */
import type { Plan } from "../../../src/engine/graph/execution-plan.ts";
import { AgentmaticError, MemorySaver, type Saver } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import { buildRunSpec } from "../../../src/run/request/build-run-spec.ts";
import type { RunSettings } from "../../../src/run/request/run-settings.ts";
import { isTerminal, type RunSpec } from "../../../src/run/run-record.ts";
import { decodeValue, encodeValue } from "../../../src/storage/checkpoint/codec/state-codec.ts";
import type { OpenInterrupt } from "../../../src/storage/checkpoint/format/decode-stored-interrupts.ts";
import { MemoryStore } from "../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { loadRunResult } from "../../../src/storage/checkpoint/read/load-run-result.ts";
import { overrideMethods } from "../../../src/util/override-methods.ts";
import { executeAttempt } from "../../integration/langgraph/execute-attempt.ts";
import { snapshotStore } from "../../simulation/cluster/store-failovers.ts";
import { isLong } from "../seed.ts";

interface Faults {
  readonly firstLost: number;
  readonly lostCount: number;
  /** How many more writes the worker makes after the failover. */
  readonly keptCount: number;
}

const survives = Number.POSITIVE_INFINITY;
const quickCounts = [survives, 1, 1].map((keptCount, index) => ({ lostCount: index + 1, keptCount }));
const allCounts = [1, 2, 3, 4, 5, 6].flatMap((lostCount) =>
  [0, 1, 2, survives].map((keptCount) => ({ lostCount, keptCount })),
);

/** Executes runs on thread `t`. Only the writes of `run` count, and a failover never reaches back into an earlier run. */
export class FailingOverThread {
  readonly #memory = new MemoryStore();
  readonly store = new MemorySaver({ store: this.#memory });
  readonly #faults: Faults;
  writeCount = 0;
  #restore: (() => void) | undefined;

  constructor(faults: Faults) {
    this.#faults = faults;
  }

  /** Returns the run's output and its first question, or throws its error. */
  async run({ plan }: { readonly plan: Plan }, kind: RunSpec["kind"], input: unknown, settings?: RunSettings) {
    const encoded = { input: encodeValue(input), ...(settings && { settings: encodeValue(settings) }) };
    const spec = buildRunSpec({ threadId: "t", graph: plan, kind, ...encoded }, systemPorts);
    let { record } = await this.store.admit({ spec, coordinator: null, whenBusy: "reject" });
    while (!isTerminal(record.state.status))
      record = await executeAttempt(this.store, record, { plan, saver: this.#connectWorker() });
    this.#restore = undefined;
    const end = await loadRunResult(this.store, spec.runId, "t", record.state);
    if (end.error) throw new AgentmaticError(end.error.code, end.error.message);
    const [first] = (end.interrupts ? decodeValue(end.interrupts) : []) as OpenInterrupt[];
    return { values: decodeValue(end.values!), question: first?.value };
  }

  #connectWorker(): Saver {
    const { store } = this;
    const { firstLost, lostCount, keptCount } = this.#faults;
    const lastLost = firstLost + lostCount - 1;
    let isDead = false;
    const write = async <T>(call: () => T): Promise<Awaited<T>> => {
      if (isDead) throw new AgentmaticError("FencedOut", "The worker has died.");
      if (++this.writeCount === firstLost) this.#restore = snapshotStore(this.#memory);
      const result = call();
      if (this.writeCount === lastLost) this.#restore?.();
      isDead = this.writeCount === lastLost + keptCount;
      return await result;
    };
    return overrideMethods<Saver, Saver>(store, {
      admit: (admission) => write(() => store.admit(admission)),
      commit: (batch) => write(() => store.commit(batch)),
      putWrites: (batch) => write(() => store.putWrites(batch)),
    });
  }
}

/** Starts a failover at each write, and lists those under which `check` fails. */
export async function listFailures(check: (thread: FailingOverThread) => Promise<void>): Promise<string[]> {
  const failures: string[] = [];
  for (const counts of isLong ? allCounts : quickCounts) {
    for (let firstLost = 1; ; firstLost++) {
      const faults = { firstLost, ...counts };
      const thread = new FailingOverThread(faults);
      await check(thread).catch((error) => failures.push(`${JSON.stringify(faults)}: ${error}`));
      if (thread.writeCount <= firstLost) break;
    }
  }
  return failures;
}
