/** Source patches that each break one rule of docs/internals/protocol.md, which the simulation must then detect. */
export interface Change {
  readonly file: string;
  /** Must occur exactly once in the file. */
  readonly from: string;
  readonly to: string;
}

export interface Rule {
  readonly name: string;
  /** The invariant that the patch breaks. */
  readonly invariant: string;
  /** The seed that last detected the bug. A code change can alter what it does, and the test then searches from seed 1. */
  readonly seed: number;
  readonly changes: readonly Change[];
}

const memory = "src/storage/checkpoint/memory/memory-saver.ts";
const memoryStore = "src/storage/checkpoint/memory/shared-memory-store-state.ts";
const pauses = "src/run/lifecycle/pause-transitions.ts";

export const rules: readonly Rule[] = [
  {
    name: "P1",
    invariant: "a claim must name the current attempt",
    seed: 21,
    changes: [{ file: memoryStore, from: "if (run.state.attempt !== request.attempt) throw", to: "if (false) throw" }],
  },
  {
    name: "P2",
    invariant: "a fence must match the epoch and nonce of the current claim",
    seed: 2,
    changes: [
      {
        file: "src/storage/checkpoint/memory/memory-thread.ts",
        from: 'return thread.epoch === fence.epoch && thread.nonce === fence.nonce && thread.nonce !== "";',
        to: 'return thread.nonce !== "";',
      },
    ],
  },
  {
    name: "P3",
    invariant: "only the active run may change a busy thread",
    seed: 1,
    changes: [
      { file: "src/storage/checkpoint/store-errors.ts", from: "if (activeRun === null) return;", to: "return;" },
    ],
  },
  {
    name: "P4",
    invariant: "takeover waits until the lease has not been renewed for the full timeout",
    seed: 19,
    changes: [
      {
        file: "src/run/lifecycle/heartbeat-stall-detector.ts",
        from: "return readStartMs - seen.sinceMs >= this.#limitMs;",
        to: "return true;",
      },
    ],
  },
  {
    name: "P5",
    invariant: "tasks need a fence check after two thirds of a lease or a pause",
    seed: 48,
    changes: [
      {
        file: "src/engine/driver/lease-keeper.ts",
        from: "return this.#isFresh(lease) ? undefined : this.#confirm(lease);",
        to: "return undefined;",
      },
    ],
  },
  {
    name: "P6",
    invariant: "a commit checks the expected head",
    seed: 17,
    changes: [
      {
        file: memory,
        from: "if (head.seq !== commit.seq - 1 || head.commitId !== commit.expectedHead) {",
        to: "if (false) {",
      },
    ],
  },
  {
    name: "P7",
    invariant: "a commit is retried if its response is lost",
    seed: 55,
    changes: [
      {
        file: "src/engine/journal/store-retry.ts",
        from: "Promise.resolve(write())",
        to: "Promise.resolve(write()).catch(() => [{ ok: true }])",
      },
    ],
  },
  {
    name: "P8",
    invariant: "a new owner resumes from the run's last commit",
    seed: 1,
    changes: [
      {
        file: "src/engine/driver/attempt-request.ts",
        from: "isApplied: head.runId === id }",
        to: "isApplied: false }",
      },
    ],
  },
  {
    name: "P9",
    invariant: "the final commit includes the run's status",
    seed: 1,
    changes: [{ file: "src/engine/step/graph-loop.ts", from: "loopResult && this.isRoot ?", to: "false ?" }],
  },
  {
    name: "P10",
    invariant: "pending writes of finished tasks are reused",
    seed: 2,
    changes: [
      {
        file: "src/engine/step/superstep.ts",
        from: "const done = this.#done.get(task.id);\n    if (!done) return false;",
        to: "return false;\n    const done = this.#done.get(task.id)!;",
      },
    ],
  },
  {
    name: "P11",
    invariant: "a run update checks the expected revision",
    seed: 3,
    changes: [{ file: memory, from: "|| run.state.revision !== next.revision - 1) {", to: ") {" }],
  },
  {
    name: "P12",
    invariant: "a run is recovered if its admission response is lost",
    seed: 6,
    changes: [
      {
        file: "src/cluster/coordinator/recovery/recovery-sweeper.ts",
        from: "if (this.#sweeps++ % ownSweepEvery === 0) await this.#sweepOwn();",
        to: "",
      },
    ],
  },
  {
    name: "P13",
    invariant: "a rejected dispatch is requeued",
    seed: 2,
    changes: [
      {
        file: "src/cluster/coordinator/dispatch/dispatcher.ts",
        from: "this.placer.enqueue(tracked, placementBackoffMs(tracked));",
        to: "return;",
      },
    ],
  },
  {
    name: "P14",
    invariant: "only losing a worker without progress counts towards dead-lettering",
    seed: 51,
    changes: [
      {
        file: "src/run/lifecycle/state-transitions.ts",
        from: "const poison = lost && claimed && !progressed ? state.poison + 1 : isReset ? 0 : state.poison;",
        to: "const poison = state.poison + 1;",
      },
    ],
  },
  {
    name: "P15",
    invariant: "a thread's runs execute one at a time, in admission order",
    seed: 3,
    changes: [
      { file: memoryStore, from: "if (thread.activeRun === null) thread.activeRun", to: "if (true) thread.activeRun" },
    ],
  },
  {
    name: "P16",
    invariant: "subscribers drop events from older epochs",
    seed: 29,
    changes: [
      {
        file: "src/storage/feed/run-event-stream.ts",
        from: "if (event.epoch < this.#receivedEpoch) return;",
        to: "",
      },
      {
        file: "src/storage/feed/run-event-stream.ts",
        from: "const event = received.epoch === this.#deliveredEpoch ?",
        to: "const event = true ?",
      },
      {
        file: "src/storage/feed/run-event-stream.ts",
        from: "&& received.epoch < this.#deliveredEpoch) return;",
        to: "&& false) return;",
      },
    ],
  },
  {
    name: "P29",
    invariant: "permits rotate if there are more coordinators than slots",
    seed: 2,
    changes: [{ file: "src/cluster/worker/api/worker-api-endpoint.ts", from: "this.#turn = turn;", to: "" }],
  },
  {
    name: "P36",
    invariant: "a pause is due at once if a message has arrived since the attempt read them",
    seed: 45,
    changes: [{ file: pauses, from: "pause.topics.length > 0 && messageCount > seen;", to: "false;" }],
  },
  {
    name: "P37",
    invariant: "a run is recovered if the response to its wake-up is lost",
    seed: 12,
    changes: [
      {
        file: "src/cluster/coordinator/dispatch/dispatcher.ts",
        from: "if (isLostWakeUp) void this.wokenRuns.begin(record);",
        to: "if (isLostWakeUp) return;",
      },
    ],
  },
  {
    name: "P38",
    invariant: "the write that stores a message makes its run due",
    seed: 1,
    changes: [{ file: pauses, from: "if (!pause?.topics.includes(topic) || pause.dueMs === 0) return", to: "return" }],
  },
  {
    name: "P39",
    invariant: "a commit consumes the messages that it has delivered",
    seed: 1,
    changes: [{ file: memory, from: "of commit.consumed ?? [])", to: "of [])" }],
  },
];
