import { expect, test } from "vitest";
import { CheckpointCache, defaultCacheLimits } from "../../../../../src/cluster/worker/execution/checkpoint-cache.ts";
import { Worker } from "../../../../../src/cluster/worker/worker.ts";
import { AgentmaticError, Annotation, Command, MemorySaver, START, StateGraph } from "../../../../../src/mod.ts";
import { systemPorts } from "../../../../../src/ports.ts";
import { handOff } from "../../../../../src/run/lifecycle/state-transitions.ts";
import { buildRunSpec } from "../../../../../src/run/request/build-run-spec.ts";
import { decodeValue, encodeValue } from "../../../../../src/storage/checkpoint/codec/state-codec.ts";
import { MemoryStore } from "../../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import type {
  Claim,
  Commit,
  Saver,
  TaskWritesRequest,
  WriteResult,
} from "../../../../../src/storage/checkpoint/saver.ts";
import { erase } from "../../../../../src/storage/savers.ts";
import { replayable } from "../../../../support/seed.ts";

/** Routes claimed threads through a checkpoint cache as a worker does, and checks each claim against the store. */
class CachingProcess {
  readonly cache: CheckpointCache;
  readonly saver: Saver;
  readonly #plain: Saver;
  readonly #claims: Map<string, Saver> = new Map();
  reads = 0;
  hits = 0;
  shouldFail: () => boolean = () => false;

  constructor(store: MemoryStore, limits = defaultCacheLimits) {
    this.cache = new CheckpointCache(limits);
    this.#plain = new MemorySaver({ store });
    const overrides: Partial<Saver> = {
      // Drop `claimer`, so that every claim goes through `claim` below.
      admit: ({ claimer: _, ...admission }) => this.#plain.admit(admission),
      claim: async (request) => await this.#claim(await this.#plain.claim(request)),
      get: (threadId, ns, checkpointId) => this.#saverFor(threadId).get(threadId, ns, checkpointId),
      putWrites: (batch) => this.#saverFor(batch[0]!.fence.threadId).putWrites(batch),
      commit: async (batch) => {
        const { fence, finish } = batch[0]!;
        const results = await this.#saverFor(fence.threadId).commit(batch);
        if (finish) this.#claims.delete(fence.threadId);
        return results;
      },
    };
    this.saver = withOverrides(this.#plain, overrides);
  }

  #saverFor(threadId: string): Saver {
    return this.#claims.get(threadId) ?? this.#plain;
  }

  async #claim(claim: Claim): Promise<Claim> {
    const { threadId } = claim.fence;
    const counted: Saver["get"] = (...args) => {
      this.reads++;
      return this.#plain.get(...args);
    };
    const lossy = <Batch, Result>(write: (batch: Batch) => Promise<Result>) => {
      return async (batch: Batch): Promise<Result> => {
        if (this.shouldFail()) throw new AgentmaticError("Unavailable", "the store was not reached");
        const result = await write(batch);
        if (this.shouldFail()) throw new AgentmaticError("Unavailable", "the answer was lost");
        return result;
      };
    };
    const putWrites = lossy<readonly TaskWritesRequest[], readonly WriteResult[]>((batch) =>
      this.#plain.putWrites(batch),
    );
    const commit = lossy<readonly Commit[], readonly WriteResult[]>(async (batch) => this.#plain.commit(batch));
    const cached = this.cache.wrap(withOverrides(this.#plain, { get: counted, putWrites, commit }), claim);
    this.#claims.set(threadId, cached);
    const before = this.reads;
    const checkpointId = claim.head.checkpointId;
    if (checkpointId !== null) {
      expect(await cached.get(threadId, "", checkpointId)).toEqual(await this.#plain.get(threadId, "", checkpointId));
      if (this.reads === before) this.hits++;
    }
    return claim;
  }
}

function withOverrides(saver: Saver, overrides: Partial<Saver>): Saver {
  return new Proxy(saver, {
    get: (target, name) => {
      if (Object.hasOwn(overrides, name)) return Reflect.get(overrides, name);
      const value: unknown = Reflect.get(target, name, target);
      return typeof value === "function" ? value.bind(target) : value;
    },
  });
}

const list = () => Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] });

function graphOver(checkpointer: Saver) {
  const seen = Annotation<number>({ reducer: (a, b) => a + b, default: () => 0 });
  const inner = new StateGraph({ n: Annotation<number>, seen })
    .addNode("look", () => ({ seen: 1 }))
    .addEdge(START, "look")
    .compile({ name: "inner", checkpointer: true });
  return new StateGraph({ n: Annotation<number>, log: list(), last: Annotation<string> })
    .addNode("note", ({ n }) => ({ log: [`${n} `.repeat(200)] }))
    .addNode("left", ({ n }) => ({ last: `left ${n}` }))
    .addNode("right", ({ n }) => {
      if (n % 5 === 4) throw new Error("on purpose");
      return { log: [`right ${n}`] };
    })
    .addNode("ask", ({ n }, ctx) => (n % 3 === 0 ? { log: [String(ctx.interrupt(`how about ${n}?`))] } : {}))
    .addNode("inside", inner)
    .addEdge(START, "note")
    .addEdge("note", "left")
    .addEdge("note", "right")
    .addEdge(["left", "right"], "ask")
    .addEdge("ask", "inside")
    .compile({ name: "zoo", checkpointer });
}

test("cached checkpoints match the store after random runs, updates, prunes and lost writes", () =>
  replayable(async (random) => {
    const store = new MemoryStore();
    const procs = [new CachingProcess(store), new CachingProcess(store)];
    for (const proc of procs) proc.shouldFail = () => random() < 0.02;
    const graphs = procs.map(({ saver }) => graphOver(saver));
    for (let n = 0; n < 150; n++) {
      const at = random() < 0.15 ? 1 : 0;
      const graph = graphs[at]!;
      const threadId = `t${Math.floor(random() * 3)}`;
      const durability = (["sync", "async", "exit"] as const)[Math.floor(random() * 3)]!;
      const state = await graph.getState({ threadId });
      const waits = (state?.interrupts.length ?? 0) > 0;
      const dice = random();
      if (dice < 0.05) await procs[at]!.saver.deleteThread(threadId);
      else if (dice < 0.1) await procs[at]!.saver.prune({ threadId });
      else if (state && dice < 0.2) await graph.updateState({ threadId }, { last: `edited ${n}` }, "left");
      else {
        const input = waits && random() < 0.7 ? new Command({ resume: `well ${n}` }) : { n };
        await graph.invoke(input, { threadId, durability }).catch((error: Error) => {
          expect(error.message).toContain("on purpose");
        });
      }
    }
    expect(procs[0]!.hits).toBeGreaterThan(50);
  }));

function counter(checkpointer: Saver) {
  const add = Annotation<number>({ reducer: (a, b) => a + b, default: () => 0 });
  return new StateGraph({ n: add, text: Annotation<string> })
    .addNode("add", () => ({ n: 1 }))
    .addEdge(START, "add")
    .compile({ name: "counter", checkpointer });
}

test("reads from the store only after another process has written to the thread", async () => {
  const store = new MemoryStore();
  const [here, there] = [new CachingProcess(store), new CachingProcess(store)];
  const thread = { threadId: "t" };
  const run = async (proc: CachingProcess) => {
    const before = proc.reads;
    const { n } = await counter(proc.saver).invoke({}, thread);
    return { n, reads: proc.reads - before };
  };
  expect(await run(here)).toEqual({ n: 1, reads: 0 });
  expect(await run(here)).toEqual({ n: 2, reads: 0 });
  expect(await run(there)).toEqual({ n: 3, reads: 1 });
  expect(await run(here)).toEqual({ n: 4, reads: 1 });
  await counter(there.saver).updateState(thread, { n: 10 });
  expect(await run(here)).toEqual({ n: 15, reads: 1 });
  await there.saver.prune(thread);
  expect(await run(here)).toEqual({ n: 16, reads: 0 });
  await there.saver.deleteThread("t");
  expect(await run(here)).toEqual({ n: 1, reads: 0 });
  expect(await run(here)).toEqual({ n: 2, reads: 0 });
});

test("evicts the least recently used threads at the count and size limits", async () => {
  const threads = new CachingProcess(new MemoryStore(), { ...defaultCacheLimits, maxThreads: 3 });
  for (const threadId of ["a", "b", "c", "a", "d"]) await counter(threads.saver).invoke({}, { threadId });
  expect(threads.cache.size).toBe(3);
  const before = threads.reads;
  await counter(threads.saver).invoke({}, { threadId: "a" });
  expect(threads.reads).toBe(before);
  await counter(threads.saver).invoke({}, { threadId: "b" });
  expect(threads.reads).toBe(before + 1);

  const bytes = new CachingProcess(new MemoryStore(), { maxThreads: 100, maxBytes: 10_000, maxStateBytes: 5_000 });
  for (let n = 0; n < 20; n++) await counter(bytes.saver).invoke({ text: "x".repeat(2_000) }, { threadId: `t${n}` });
  expect(bytes.cache.bytes).toBeLessThanOrEqual(10_000);
  expect(bytes.cache.size).toBe(4);
  await counter(bytes.saver).invoke({ text: "x".repeat(6_000) }, { threadId: "large" });
  expect(bytes.cache.size).toBe(4);
});

test("reads a lost worker's pending writes from the store even though the head is unchanged", async () => {
  const store = new MemoryStore();
  const [here, lost] = [new CachingProcess(store), new CachingProcess(store)];
  await counter(here.saver).invoke({}, { threadId: "t" });
  const graph = { name: "counter", version: "1" };
  const fields = { threadId: "t", graph, kind: "input" as const, input: encodeValue({}), maxSteps: 9 };
  const spec = buildRunSpec(fields, systemPorts);
  await lost.saver.admit({ spec, coordinator: null, whenBusy: "reject" });
  const claim = { runId: spec.runId, threadId: "t", attempt: 1, owner: "lost", nonce: "n".repeat(22) };
  const { fence, head } = await lost.saver.claim(claim);
  const write = { ns: "", checkpointId: head.checkpointId!, taskId: "a", path: "a", kind: "done" as const };
  await lost.saver.putWrites([{ fence, writes: [{ ...write, data: encodeValue(1) }] }]);
  await here.saver.updateRun(spec.runId, handOff((await here.saver.getRun(spec.runId))!, "c", "lost", 0));
  // `CachingProcess` asserts on each claim that its read matches the store.
  await here.saver.claim({ ...claim, attempt: 2, owner: "here", nonce: "m".repeat(22) });
  expect(here.reads).toBe(1);
});

test("bypasses the cache after the store is restored from a backup, even with a consecutive epoch", async () => {
  const proc = new CachingProcess(new MemoryStore());
  await counter(proc.saver).invoke({}, { threadId: "t" });
  const head = (await proc.saver.head("t"))!;
  const claim = (commitId: string) => ({ fence: { threadId: "t", epoch: 2 }, head: { ...head, commitId } }) as Claim;
  const read: string[] = [];
  const get: Saver["get"] = async (threadId) => void read.push(threadId);
  const saver = withOverrides(proc.saver, { get });
  expect(await proc.cache.wrap(saver, claim("another")).get("t", "")).toBeUndefined();
  expect(read).toEqual(["t"]);
});

test("a worker's second run of a thread reads no checkpoint from a shared store", async () => {
  let reads = 0;
  const memory = new MemorySaver();
  const get: Saver["get"] = (threadId, ns, checkpointId) => {
    reads++;
    return memory.get(threadId, ns, checkpointId);
  };
  const saver = withOverrides(memory, { get, shared: true });
  const worker = new Worker({ graphs: [counter(memory).plan], saver, ports: systemPorts });
  await worker.start();
  const run = { type: "new", runId: "", threadId: "t", graph: "counter", input: {}, maxSteps: 0, events: [] } as const;
  const ends: unknown[] = [];
  for (let count = 0; count < 3; count++) {
    const frames = worker.endpoint.execute({ ...run, context: { correlationId: "c" } }, new AbortController().signal);
    for await (const frame of frames) if (frame.type === "end") ends.push(decodeValue(frame.values!));
  }
  expect(ends).toEqual([{ n: 1 }, { n: 2 }, { n: 3 }]);
  expect(reads).toBe(0);
  await worker.close();
});

test("an erasure empties the cache", async () => {
  const { cache, saver } = new CachingProcess(new MemoryStore());
  await graphOver(saver).invoke({ n: 1 }, { threadId: "t" });
  expect(cache.size).toBe(1);
  await erase(new MemorySaver(), { user: "mia" });
  expect([cache.size, cache.bytes]).toEqual([0, 0]);
});
