// P36 to P38: a record and its index entries are written by separate scripts. No crash, repeat or race between them may leave a due run
// that nothing wakes, or a woken run that recovery cannot find.
import { createHash } from "node:crypto";
import { afterEach, beforeEach, describe, expect, test } from "vitest";
import { decodeState } from "../../../../adapters/redis/codec/run-records.ts";
import { TcpTransport } from "../../../../adapters/redis/connection/tcp-transport.ts";
import { type Reply, ReplyError } from "../../../../adapters/redis/connection/transport-interface.ts";
import { makeKeys } from "../../../../adapters/redis/keys.ts";
import * as hints from "../../../../adapters/redis/lua/due-hints.ts";
import * as index from "../../../../adapters/redis/lua/indexes.ts";
import * as messages from "../../../../adapters/redis/lua/messages.ts";
import * as pauses from "../../../../adapters/redis/lua/pauses.ts";
import * as writes from "../../../../adapters/redis/lua/thread-writes.ts";
import { LuaSaverBase } from "../../../../adapters/redis/lua-saver-base.ts";
import { type Ports, systemPorts } from "../../../../src/ports.ts";
import { assertFailed, assertOk } from "../../../../src/testing/assert.ts";
import {
  admitAndClaim,
  claimRequest,
  commitFinalStep,
  endState,
  requireRun,
  takeOverRun,
  toHeldClaim,
} from "../../../../src/testing/conformance/fixtures.ts";
import {
  admitAndPause,
  message,
  nowMs,
  pauseRun,
  pausingCommit,
  readDueMs,
  readMessages,
  storeDue,
  wakeRequest,
  wakeRuns,
} from "../../../../src/testing/conformance/wait-fixtures.ts";
import { RedisFixture } from "./fixture.ts";

type Interceptor = (send: () => Promise<Reply>, script: string) => Promise<Reply>;

const run = { runId: "r", threadId: "t" };
const laterMs = nowMs * 2;
const scriptsBySha = new Map(
  [hints, index, messages, pauses, writes]
    .flatMap((module) => Object.values(module).map(String))
    .map((script) => [createHash("sha1").update(script).digest("hex"), script]),
);

let stack: AsyncDisposableStack;
let fixture: RedisFixture;
/** A saver that nothing disturbs. */
let other: LuaSaverBase;

async function openStore(): Promise<void> {
  fixture = stack.use(await RedisFixture.open());
  other = await fixture.saver();
}

beforeEach(async () => {
  stack = new AsyncDisposableStack();
  await openStore();
});
afterEach(() => stack.disposeAsync());

/** Opens a saver whose writes and index calls pass through `intercept`. */
function openIntercepted(intercept: Interceptor, ports: Ports = systemPorts): LuaSaverBase {
  // The client would retry a failed assertion like a lost connection, and so hide it.
  const failures: unknown[] = [];
  stack.defer(() => expect(failures).toEqual([]));
  const recordFailure = (error: Error) => {
    if (error.name === "AssertionError") failures.push(error);
    throw error;
  };
  const saver = new LuaSaverBase({ prefix: fixture.prefix, ports }, (options) => {
    const server = new TcpTransport({ url: fixture.url, ...options });
    return {
      name: "Redis",
      script(call, trafficClass) {
        const source = scriptsBySha.get(call.sha);
        if (!source) return server.script(call, trafficClass);
        return intercept(() => server.script({ ...call, source }, trafficClass), source).catch(recordFailure);
      },
      command: (args) => server.command(args),
      close: () => server.close(),
    };
  });
  return stack.use(saver);
}

/** Opens a saver that runs `meanwhile` just before it first sends `script`. */
function openDelayed(script: string, meanwhile: () => Promise<unknown>, ports?: Ports): LuaSaverBase {
  let hasRun = false;
  stack.defer(() => expect(hasRun).toBe(true));
  return openIntercepted(async (send, sent) => {
    if (sent === script && !hasRun) {
      hasRun = true;
      await meanwhile();
    }
    return send();
  }, ports);
}

/** The client does not retry this error, so the operation stops as it would in a killed process. */
const crash = () => Promise.reject(new ReplyError("ERR crashed"));

const indexKey = (name: string) => `${fixture.prefix}:{index}:${name}`;
const countHints = () => fixture.command("EXISTS", indexKey("due"), indexKey("hints"));
const listUnfinished = async () =>
  (await other.listRuns({ statuses: ["queued", "running"], limit: 10 })).map(({ spec }) => spec.runId);
const claimRun = async () => toHeldClaim(await other.claim(claimRequest(await requireRun(other, "r"))));

/** Makes the run's hint look as if it had been written long ago. */
async function backdateHint(): Promise<void> {
  const hint = (await fixture.command("HGET", indexKey("hints"), "r\0t")) as string | null;
  if (hint) await fixture.command("HSET", indexKey("hints"), "r\0t", hint.replace(/\d+ \d+$/, "1 0"));
}

/** Each entry prepares the run, and returns an operation that makes it due and can be repeated. */
const writers: Readonly<Record<string, () => Promise<(saver: LuaSaverBase) => Promise<void>>>> = {
  async "a pause with a due time"() {
    const commit = pausingCommit(await admitAndClaim(other, run), { dueMs: nowMs });
    return async (saver) => assertOk(await saver.commit([commit]));
  },
  async "a pause that has missed a message"() {
    const commit = pausingCommit(await admitAndClaim(other, run), { dueMs: laterMs, topics: ["paid"] });
    await other.waits.send(message("t", "a"));
    return async (saver) => assertOk(await saver.commit([commit]));
  },
  async "a message"() {
    await admitAndPause(other, { dueMs: laterMs, topics: ["paid"] }, run);
    return async (saver) => expect(await saver.waits.send(message("t", "a"))).toEqual({ isDuplicate: false });
  },
  async "a cancellation"() {
    await admitAndPause(other, {}, run);
    const paused = await requireRun(other, "r");
    return async (saver) => expect(await storeDue(saver, paused, true)).toBe(true);
  },
  async "a retry"() {
    await admitAndClaim(other, run);
    const failed = await other.updateRun("r", endState(await requireRun(other, "r"), "failed"));
    return async (saver) => expect(await storeDue(saver, failed)).toBe(true);
  },
};

describe.each(Object.entries(writers))("%s", (_, prepare) => {
  test.each([
    ["no waker", async () => {}],
    ["a waker", async () => void (await wakeRuns(other))],
  ])("wakes its run after a crash at any request, with %s before each", async (_, meanwhile) => {
    for (let requests = 0, isDone = false; !isDone; requests++) {
      await openStore();
      const write = await prepare();
      let left = requests;
      const saver = openIntercepted(async (send, script) => {
        if (left-- <= 0) return crash();
        if (script !== index.releaseTokens) await meanwhile();
        return send();
      });
      isDone = await write(saver).then(
        () => true,
        () => false,
      );
      if (!isDone) {
        expect(await wakeRuns(other)).toEqual([]);
        await write(other);
      }
      expect(isDone && requests < 2, "a success without a hint").toBe(false);
      expect([await wakeRuns(other), await listUnfinished(), await countHints()]).toEqual([["r"], ["r"], 0]);
      expect(requests).toBeLessThan(6);
    }
  });

  test("wakes its run if a waker takes the slow writer for a crashed one", async () => {
    const write = await prepare();
    let isFirstHint = true;
    const saver = openIntercepted(async (send, script) => {
      const reply = await send();
      if (script !== hints.addHints || !isFirstHint) return reply;
      isFirstHint = false;
      await backdateHint();
      expect(await wakeRuns(other)).toEqual([]);
      return reply;
    });
    await write(saver);
    expect(await wakeRuns(other)).toEqual(["r"]);
  });

  test("reports its success, and has one effect, if every request arrives twice", async () => {
    const write = await prepare();
    const { revision } = (await requireRun(other, "r")).state;
    await write(openIntercepted((send) => send().then(send)));
    expect((await requireRun(other, "r")).state.revision).toBe(revision + 1);
    expect(await wakeRuns(other)).toEqual(["r"]);
  });
});

describe("the hint of a crashed writer", () => {
  const crashAfterHint = () => {
    let hasHinted = false;
    return openIntercepted((send, script) => {
      if (hasHinted) return crash();
      hasHinted = script === hints.addHints;
      return send();
    });
  };
  const readNextDueMs = async () => (await other.waits.wake(wakeRequest())).nextDueMs;

  test("goes back to the run's own due time once its permit has expired", async () => {
    await admitAndPause(other, { dueMs: laterMs, topics: ["paid"] }, run);
    await expect(crashAfterHint().waits.send(message("t", "a"))).rejects.toMatchObject({ code: "Internal" });
    expect([await readNextDueMs(), await readMessages(other, "t")]).toEqual([0, []]);
    await backdateHint();
    expect([await readNextDueMs(), await readNextDueMs()]).toEqual([laterMs, laterMs]);
    expect(await wakeRuns(other, { nowMs: laterMs })).toEqual(["r"]);
  });

  test("goes once the claim of its pause has been taken over", async () => {
    const held = await admitAndClaim(other, run);
    assertFailed(await crashAfterHint().commit([pausingCommit(held, { dueMs: nowMs })]), "Internal");
    expect(await readNextDueMs()).toBe(nowMs);
    await takeOverRun(other, held);
    expect([await readNextDueMs(), await countHints()]).toEqual([Number.POSITIVE_INFINITY, 0]);
  });

  test("is not undone by a waker's correction after another writer has replaced it", async () => {
    await admitAndPause(other, { topics: ["paid"] }, run);
    await expect(crashAfterHint().waits.send(message("t", "a"))).rejects.toMatchObject({ code: "Internal" });
    await backdateHint();
    const waker = openDelayed(hints.correctHints, () => other.waits.send(message("t", "b")));
    expect([await wakeRuns(waker), await wakeRuns(other)]).toEqual([[], ["r"]]);
  });
});

describe("a waker", () => {
  const claimer = { owner: "worker-2", nonce: "nonce-of-the-second-worker", names: ["chat"] };

  describe.each([
    ["queues", {}],
    ["claims", { claimer }],
  ])("that %s", (_, request) => {
    test("leaves the run due or live after a crash at any request", async () => {
      for (let requests = 0; requests <= 5; requests++) {
        await openStore();
        await admitAndPause(other, { dueMs: nowMs, claimableAs: "chat" }, run);
        let left = requests;
        const waker = openIntercepted((send) => (left-- > 0 ? send() : crash()));
        const woken = await wakeRuns(waker, request).catch(() => []);
        expect(woken).toEqual(requests < 4 ? [] : ["r"]);
        expect(await listUnfinished()).toEqual(woken);
        expect([...woken, ...(await wakeRuns(other))]).toEqual(["r"]);
        expect([await listUnfinished(), await countHints()]).toEqual([["r"], 0]);
        await commitFinalStep(other, await claimRun());
        await expect.poll(() => fixture.command("EXISTS", indexKey("live"), indexKey("open"))).toBe(0);
      }
    });

    test("gets the run once if every request arrives twice", async () => {
      await admitAndPause(other, { dueMs: nowMs, claimableAs: "chat" }, run);
      const { runs } = await openIntercepted((send) => send().then(send)).waits.wake(wakeRequest(request));
      const { state } = await requireRun(other, "r");
      expect(runs.map(({ record, claim }) => [record.state, claim !== undefined])).toEqual([
        [state, "claimer" in request],
      ]);
      expect(state.attempt).toBe(2);
    });
  });

  test("keeps the hint of a pause that follows its wake-up", async () => {
    await admitAndPause(other, { dueMs: nowMs }, run);
    const waker = openDelayed(hints.correctHints, async () => pauseRun(other, await claimRun(), { dueMs: nowMs }));
    expect([await wakeRuns(waker), await wakeRuns(other)]).toEqual([["r"], ["r"]]);
  });

  test("makes a sender start again if it has removed the sender's hint with its wake-up", async () => {
    await admitAndPause(other, { dueMs: nowMs, topics: ["paid"] }, run);
    let calls = 0;
    const sender = openIntercepted(async (send, script) => {
      if (script === messages.send && ++calls === 2) {
        expect(await wakeRuns(other)).toEqual(["r"]);
        await pauseRun(other, await claimRun(), { topics: ["paid"] });
      }
      return send();
    });
    await sender.waits.send(message("t", "a"));
    expect([await readDueMs(other, "r"), await wakeRuns(other)]).toEqual([0, ["r"]]);
  });

  test("keeps the run live if recovery lists it just before the wake-up", async () => {
    await admitAndPause(other, { dueMs: nowMs }, run);
    const released = Promise.withResolvers<Reply>();
    const recovery = openIntercepted((send, script) => {
      const reply = send();
      if (script === index.releaseTokens) released.resolve(reply);
      return reply;
    });
    const waker = openDelayed(pauses.wake, async () => {
      expect(await recovery.listRuns({ statuses: ["queued"], limit: 10 })).toEqual([]);
      await released.promise;
    });
    expect([await wakeRuns(waker), await listUnfinished()]).toEqual([["r"], ["r"]]);
  });

  test.each(["its token", "no token, as for the oldest records"])(
    "keeps the run live after a late release with %s",
    async (kind) => {
      await admitAndPause(other, { dueMs: nowMs }, run);
      const state = String(await fixture.command("HGET", fixture.key("t", "data"), "state:r"));
      const token = kind === "its token" ? decodeState(state).token : "";
      expect(await wakeRuns(other)).toEqual(["r"]);
      const keys = makeKeys(fixture.prefix).index;
      await fixture.command("EVAL", index.releaseTokens, String(keys.length), ...keys, "r", "t", token, "over");
      expect(await listUnfinished()).toEqual(["r"]);
    },
  );

  test("lists the run again if it was frozen until its entry expired", async () => {
    await admitAndPause(other, { dueMs: nowMs }, run);
    let frozenMs = 0;
    const clock = { ...systemPorts.clock, monotonicMs: () => systemPorts.clock.monotonicMs() + frozenMs };
    const freeze = async () => {
      frozenMs = 7_200_000;
      await fixture.command("DEL", indexKey("live"), indexKey("open"));
    };
    const waker = openDelayed(pauses.wake, freeze, { ...systemPorts, clock });
    expect([await wakeRuns(waker), await listUnfinished()]).toEqual([["r"], ["r"]]);
  });

  test("returns the other runs if one thread cannot be reached", async () => {
    await admitAndPause(other, { dueMs: nowMs - 1 }, run);
    await admitAndPause(other, { dueMs: nowMs }, { runId: "second" });
    let checks = 0;
    const waker = openIntercepted((send, script) => (script === pauses.checkHint && checks++ === 0 ? crash() : send()));
    expect([await wakeRuns(waker, { limit: 1 }), await wakeRuns(other)]).toEqual([["second"], ["r"]]);
  });
});

test("a message wakes a run that was deleted and admitted again after the sender's hint", async () => {
  const admit = () => admitAndPause(other, { topics: ["paid"] }, run);
  await admit();
  let calls = 0;
  const sender = openIntercepted(async (send, script) => {
    if (script === messages.send && ++calls === 2) {
      await other.deleteThread("t", "r");
      expect(await countHints()).toBe(0);
      await admit();
    }
    return send();
  });
  await sender.waits.send(message("t", "a"));
  expect(await wakeRuns(other)).toEqual(["r"]);
});

test("a thread that a message creates expires after a crash at any request", async () => {
  for (let requests = 0; requests <= 4; requests++) {
    await openStore();
    let left = requests;
    const sender = openIntercepted((send) => (left-- > 0 ? send() : crash()));
    await sender.waits.send(message("t", "a")).catch(() => {});
    expect(await other.expire({ beforeMs: laterMs, limit: 10 })).toEqual(requests < 3 ? [] : ["t"]);
    expect([await readMessages(other, "t"), await fixture.command("EXISTS", indexKey("threads"))]).toEqual([[], 0]);
  }
});
