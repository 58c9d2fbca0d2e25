/**
 * Clients admit, end and delete one run ID on two threads, while their scripts reach a real Redis in random order. Some
 * abandoned calls still arrive later. After each script, the index must list every run record, or an accepted run could
 * never be found or placed.
 */
import { setImmediate as turn } from "node:timers/promises";
import { expect, test } from "vitest";
import { ScriptClient } from "../../../adapters/redis/connection/script-client.ts";
import { TcpTransport } from "../../../adapters/redis/connection/tcp-transport.ts";
import type { Reply } from "../../../adapters/redis/connection/transport-interface.ts";
import * as index from "../../../adapters/redis/lua/indexes.ts";
import * as scripts from "../../../adapters/redis/lua/thread-writes.ts";
import { deleteThread } from "../../../adapters/redis/operations/delete-thread.ts";
import { deleteRun } from "../../../adapters/redis/operations/prune.ts";
import { admit } from "../../../adapters/redis/operations/run-admission.ts";
import { getRun, listRuns, readRecord, updateRun } from "../../../adapters/redis/operations/runs.ts";
import { StoreContext } from "../../../adapters/redis/store-context.ts";
import { AgentmaticError } from "../../../src/errors.ts";
import { systemPorts as ports } from "../../../src/ports.ts";
import { isTerminal } from "../../../src/run/run-record.ts";
import { admitRun, endState, newSpec } from "../../../src/testing/conformance/fixtures.ts";
import { RedisFixture } from "../../integration/conformance/redis/fixture.ts";
import { replayable, scaled } from "../../support/seed.ts";

const trials = scaled(50, 5_000);
const clients = 4;
const movesEach = 4;
const threads = ["a", "b"];
const names = new Map(Object.entries({ ...index, ...scripts }).map(([name, source]) => [source, name]));

/** Executes a queued script and returns a trace line. */
type QueuedScript = () => Promise<string>;

/** A client whose scripts wait in `queue`, once it is set, until the test executes them. */
class QueuedScriptClient extends ScriptClient {
  queue: QueuedScript[] | undefined;
  /** Returns true with the given probability. */
  chance: (part: number) => boolean = () => false;

  /** Backoff is disabled so that only the queue determines the order. */
  override async backOff(): Promise<void> {}

  override async run(...[source, keys, args, options]: Parameters<ScriptClient["run"]>): Promise<Reply> {
    while (this.chance(source === scripts.admit ? 0.3 : 0.05)) {
      void this.#send(source, keys, args);
      if (this.chance(0.2)) throw new AgentmaticError("Cancelled", "the client has given up");
      options?.onLost?.();
    }
    return this.#send(source, keys, args);
  }

  #send(source: string, keys: readonly string[], args: readonly string[]): Promise<Reply> {
    const { queue } = this;
    if (!queue) return super.run(source, keys, args);
    return new Promise((resolve) => {
      queue.push(async () => {
        const reply = await super.run(source, keys, args);
        resolve(reply);
        const fields = [names.get(source) ?? "other", /{.*}/.exec(keys[0]!), ...args, "→", reply];
        return fields.map((part) => String(part).slice(0, 26)).join(" ");
      });
    });
  }
}

const admission = (whenBusy: "enqueue" | "reject") => (store: StoreContext, threadId: string) =>
  admit(store, { spec: newSpec({ runId: "r", threadId, inputHash: threadId }), coordinator: null, whenBusy });

async function end(store: StoreContext, runId = "r"): Promise<void> {
  const record = await getRun(store, runId);
  if (record) await updateRun(store, runId, endState(record, "cancelled"));
}

const moves: readonly ((store: StoreContext, threadId: string) => Promise<unknown>)[] = [
  admission("enqueue"),
  admission("enqueue"),
  admission("reject"),
  admission("reject"),
  (store) => end(store, "ahead"),
  (store) => end(store).then(() => deleteRun(store, "r")),
  (store, threadId) => end(store).then(() => deleteThread(store, threadId)),
  (store, threadId) => deleteThread(store, threadId, "r"),
  (store) => listRuns(store, { limit: 10 }),
];

async function play(store: StoreContext, random: () => number): Promise<void> {
  const pick = <T>(list: readonly T[]) => list[Math.floor(random() * list.length)]!;
  for (let count = 0; count < movesEach; count++) {
    await pick(moves)(store, pick(threads)).catch((thrown) => {
      if (!AgentmaticError.is(thrown, "AlreadyExists", "ThreadBusy", "Conflict", "NotFound", "Cancelled")) throw thrown;
    });
  }
}

async function findIndexViolation(store: StoreContext): Promise<string | undefined> {
  const entries = (which: string) => store.onIndex(index.listRuns, [which, "ahead", "9"]) as Promise<string[]>;
  const records = threads.map((threadId) => readRecord(store, "r", threadId));
  const [all, live, ...found] = await Promise.all([entries("all"), entries("live"), ...records]);
  if (all.length > 1) return "the run has two index entries";
  for (const { threadId, record } of found.flatMap((item) => item ?? [])) {
    const entry = `r\0${threadId}`;
    if (!all.includes(entry)) return `the run in ${threadId} has no index entry`;
    if (!isTerminal(record.state.status) && !live.includes(entry))
      return `the run in ${threadId} is not listed as live`;
  }
  return undefined;
}

test(
  "P12: the Redis index lists every run under any interleaving of scripts",
  async () => {
    await using stage = await RedisFixture.open();
    const saver = await stage.saver();
    await using stack = new AsyncDisposableStack();
    const transport = stack.adopt(new TcpTransport({ url: stage.url, timeoutMs: 10_000, ports }), (item) =>
      item.close(),
    );
    const open = async (overrides?: Pick<QueuedScriptClient, "queue" | "chance">) => {
      const client = new QueuedScriptClient(transport, ports);
      const options = { prefix: stage.prefix, zone: undefined, region: undefined };
      const store = new StoreContext({ ...options, client, durability: "none", unfenced: false, ports });
      await store.ready();
      Object.assign(client, overrides);
      return store;
    };
    const queue: QueuedScript[] = [];
    const observer = await open();
    await replayable(async (random) => {
      let lossy = false;
      const chance = (part: number) => lossy && random() < part;
      const stores = await Promise.all(Array.from({ length: clients }, () => open({ queue, chance })));
      let evicted = 0;
      for (let trial = 0; trial < trials; trial++) {
        await stage.command(
          "DEL",
          ...observer.keys.index,
          ...threads.flatMap((threadId) => observer.keys.thread(threadId)),
        );
        lossy = trial % 2 === 1;
        if (random() < 0.3) await admitRun(saver, { runId: "ahead", threadId: "a" });
        const playing = Promise.all(stores.map((store) => play(store, random)));
        // The probability that the same client continues, which produces long pauses for the others.
        const streak = random();
        const trace: string[] = [];
        for (await turn(); queue.length > 0; await turn()) {
          const [next] = queue.splice(random() < streak ? -1 : Math.floor(random() * queue.length), 1);
          trace.push(await next!());
          const found = await findIndexViolation(observer);
          if (found) expect.fail(`${found}, in trial ${trial}, after:\n${trace.join("\n")}`);
        }
        await playing;
        evicted += trace.filter((item) => /^evict .* 1$/.test(item)).length;
      }
      expect(evicted).toBeGreaterThan(0);
    });
  },
  trials * 500,
);
