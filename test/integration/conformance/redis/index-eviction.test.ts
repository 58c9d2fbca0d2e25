// P12: evicting index entries while other calls are slow, retried or delivered late.
import { afterEach, expect, test, vi } from "vitest";
import { ScriptClient } from "../../../../adapters/redis/connection/script-client.ts";
import type { Reply } from "../../../../adapters/redis/connection/transport-interface.ts";
import { maxBarrierBatch, maxListedBarriers } from "../../../../adapters/redis/lua/admission-barriers.ts";
import * as index from "../../../../adapters/redis/lua/indexes.ts";
import { admit, findAbsentRuns } from "../../../../adapters/redis/lua/thread-writes.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import {
  admitAndClaim,
  admitRun,
  commitFinalStep,
  endState,
  requireRun,
} from "../../../../src/testing/conformance/fixtures.ts";
import { RestProxy } from "../../../support/redis/redis-rest.ts";
import { startRedis } from "../../../support/redis.ts";
import { RedisFixture } from "./fixture.ts";

/** `retry` simulates the client's retry after `send` got no response. */
type Interceptor = (send: () => Promise<Reply>, retry: () => Promise<Reply>) => Promise<Reply>;

const run = { runId: "r", threadId: "t" };
const original = ScriptClient.prototype.run;
const hooks = new Map<string, Interceptor>();

/** Replaces the next call of the script with `interceptor`. */
function interceptOnce(script: string, interceptor: Interceptor): void {
  hooks.set(script, interceptor);
  vi.spyOn(ScriptClient.prototype, "run").mockImplementation(function (this: ScriptClient, ...call) {
    const [source, , , options] = call;
    const hook = hooks.get(source);
    hooks.delete(source);
    const send = () => original.apply(this, call);
    const retry = () => {
      options?.onLost?.();
      return send();
    };
    return hook ? hook(send, retry) : send();
  });
}

/** Fails the next admission request. The returned function then delivers it late. */
function delayAdmission(meanwhile?: () => unknown): () => Promise<string> {
  const { fetch } = globalThis;
  let delayedRequest: Parameters<typeof fetch>;
  interceptOnce(admit, (send) => {
    vi.spyOn(globalThis, "fetch").mockImplementationOnce(async (...request) => {
      delayedRequest = request;
      await meanwhile?.();
      throw new TypeError("fetch failed");
    });
    return send();
  });
  return async () => (await fetch(...delayedRequest)).text();
}

afterEach(() => {
  const unused = hooks.size;
  hooks.clear();
  vi.restoreAllMocks();
  expect(unused).toBe(0);
});

const cancelRun = async (saver: Saver) => saver.updateRun("r", endState(await requireRun(saver, "r"), "cancelled"));
const listQueued = (saver: Saver) => saver.listRuns({ statuses: ["queued"], limit: 10 });

test("indexes an admission that is resent after its run was deleted", async () => {
  await using fixture = await RedisFixture.open();
  const [saver, other] = [await fixture.saver(), await fixture.saver()];
  interceptOnce(admit, async (send) => {
    await send();
    await cancelRun(other);
    await other.deleteRun("r");
    // Deno's fetch resends requests silently like this.
    return send();
  });
  expect([await admitRun(saver, run)]).toEqual(await listQueued(other));
});

test("indexes a slow admission even if duplicates are admitted and deleted meanwhile", async () => {
  await using fixture = await RedisFixture.open();
  const [saver, other] = [await fixture.saver(), await fixture.saver()];
  interceptOnce(admit, async (send) => {
    await Promise.all(Array.from({ length: 30 }, () => admitRun(other, run)));
    await cancelRun(other);
    await other.deleteRun("r");
    return send();
  });
  expect([await admitRun(saver, run)]).toEqual(await listQueued(other));
});

test("a rejected admission creates no run when its first request arrives late", async () => {
  await using fixture = await RedisFixture.open();
  await using proxy = await RestProxy.start(fixture.url);
  const saver = await fixture.saver({ url: proxy.url, token: proxy.token });
  const ahead = await admitAndClaim(saver, { threadId: "t" });
  const late = delayAdmission();
  await expect(admitRun(saver, run, "reject")).rejects.toMatchObject({ code: "ThreadBusy" });
  await commitFinalStep(saver, ahead);
  expect(await late()).toContain("barred");
  expect(await saver.listRuns({ threadId: "t", statuses: ["queued"], limit: 10 })).toEqual([]);
});

test("leaves no index entry when a run's completion reaches the index during its deletion", async () => {
  await using fixture = await RedisFixture.open();
  const saver = await fixture.saver();
  await admitRun(saver, run);
  interceptOnce(index.releaseTokens, async (settle) => {
    interceptOnce(findAbsentRuns, (send) => settle().then(send));
    return 1;
  });
  await cancelRun(saver);
  await saver.deleteRun("r");
  expect(await fixture.command("ZCARD", `${fixture.prefix}:{index}:runs`)).toBe(0);
});

test("a slow deletion does not mark a run ID that another thread has reused", async () => {
  await using fixture = await RedisFixture.open();
  const [saver, other] = [await fixture.saver(), await fixture.saver()];
  await admitRun(saver, run);
  await cancelRun(saver);
  interceptOnce(index.mark, async (send) => {
    await admitRun(other, { runId: "r", threadId: "elsewhere" });
    await cancelRun(other);
    await expect.poll(() => fixture.command("HLEN", `${fixture.prefix}:{index}:open`)).toBe(0);
    const marked = await send();
    expect(marked).toEqual([]);
    return marked;
  });
  await saver.deleteRun("r");
  expect((await saver.getRun("r"))?.spec.threadId).toBe("elsewhere");
});

test("one of several slow admissions of an ID wins, and the rest get AlreadyExists", async () => {
  await using fixture = await RedisFixture.open();
  const saver = await fixture.saver();
  vi.spyOn(ScriptClient.prototype, "run").mockImplementation(async function (this: ScriptClient, ...call) {
    for (let trips = call[0] === admit ? 30 : 0; trips > 0; trips--) await this.command(["PING"]);
    return original.apply(this, call);
  });
  const rivals = [..."abcdefgh"].map((name) => admitRun(saver, { runId: "r", threadId: name, inputHash: name }));
  const results = await Promise.allSettled(rivals);
  expect(results.flatMap((result) => (result.status === "rejected" ? result.reason.code : []))).toEqual(
    Array(7).fill("AlreadyExists"),
  );
}, 30_000);

test("expiry gets past a recently touched thread when the server is out of memory", async () => {
  await using server = await startRedis();
  await using fixture = await RedisFixture.open(server.url);
  const saver = await fixture.saver();
  for (const threadId of ["a", "b"]) await commitFinalStep(saver, await admitAndClaim(saver, { threadId }));
  const beforeMs = 2 ** 50;
  await saver.touch("a", beforeMs);
  await fixture.command("CONFIG", "SET", "maxmemory", "1");
  expect(await saver.expire({ beforeMs, limit: 1 })).toEqual(["b"]);
});

test("an admission succeeds if its late first request creates the run before the barrier is set", async () => {
  await using fixture = await RedisFixture.open();
  const saver = await fixture.saver();
  const ahead = await admitAndClaim(saver, { threadId: "t" });
  interceptOnce(admit, (late, retry) => {
    interceptOnce(findAbsentRuns, async (send) => {
      await saver.listRuns({ limit: 10 });
      await commitFinalStep(saver, ahead);
      await late();
      return send();
    });
    return retry();
  });
  expect([await admitRun(saver, run, "reject")]).toEqual(await listQueued(saver));
});

test.each(["the same", "another"])(
  "a late request does not resurrect a deleted run that %s client created",
  async (maker) => {
    await using fixture = await RedisFixture.open();
    await using proxy = await RestProxy.start(fixture.url);
    const [saver, other] = [await fixture.saver({ url: proxy.url, token: proxy.token }), await fixture.saver()];
    const late = delayAdmission(() => maker === "another" && admitRun(other, run));
    await admitRun(saver, run);
    await cancelRun(saver);
    await expect.poll(() => fixture.command("HLEN", `${fixture.prefix}:{index}:open`)).toBe(0);
    await admitAndCancel(saver, "second");
    await saver.deleteThread("t");
    expect(await late()).toContain("barred");
    expect(await saver.listRuns({ threadId: "t", limit: 10 })).toEqual([]);
  },
);

test("a recreated run stays live when its predecessor's completion reaches the index late", async () => {
  await using fixture = await RedisFixture.open();
  const [saver, other] = [await fixture.saver(), await fixture.saver()];
  let late: (() => Promise<Reply>) | undefined;
  interceptOnce(index.releaseTokens, async (send) => {
    late = send;
    return 1;
  });
  interceptOnce(admit, async (send, retry) => {
    await send();
    await cancelRun(other);
    await other.deleteRun("r");
    return retry();
  });
  const record = await admitRun(saver, run);
  await late!();
  expect(await listQueued(other)).toEqual([record]);
});

async function admitAndCancel(saver: Saver, runId: string): Promise<string> {
  await saver.updateRun(runId, endState(await admitRun(saver, { runId, threadId: "t" }), "cancelled"));
  return runId;
}

test.each([0, maxListedBarriers])(
  "keeps a deleted run's barrier between %i old barriers and a new one",
  async (count) => {
    await using fixture = await RedisFixture.open();
    const saver = await fixture.saver();
    for (let made = 0; made < count; made++) await saver.deleteRun(await admitAndCancel(saver, `other${made}`));
    await saver.deleteRun(await admitAndCancel(saver, "r"));
    const { mock } = vi.spyOn(ScriptClient.prototype, "run");
    await admitAndCancel(saver, "r");
    const at = mock.calls.findLastIndex(([script]) => script === admit);
    await fixture.command("HINCRBY", fixture.key("t", "head"), "barredAt", "-3600");
    await saver.deleteRun("r");
    await saver.deleteRun(await admitAndCancel(saver, "later"));
    expect(await original.apply(mock.contexts[at], mock.calls[at]!)).toContain("barred");
  },
);

/** Counts the `admit` script calls that admitting `run` takes. */
async function callsToAdmit(saver: Saver): Promise<number> {
  const { mock } = vi.spyOn(ScriptClient.prototype, "run").mockClear();
  await admitRun(saver, run);
  return mock.calls.filter(([script]) => script === admit).length;
}

test.each([
  [maxListedBarriers, 1],
  [maxListedBarriers + 1, 2],
])("after %i other runs were deleted an admission takes %i calls, and leaves no token", async (count, calls) => {
  await using fixture = await RedisFixture.open();
  const saver = await fixture.saver();
  for (let made = 0; made < count; made++) await saver.deleteRun(await admitAndCancel(saver, `other${made}`));
  expect(await callsToAdmit(saver)).toBe(calls);
  await cancelRun(saver);
  await expect.poll(() => fixture.command("HLEN", `${fixture.prefix}:{index}:open`)).toBe(0);
});

test.each([
  [0, maxBarrierBatch, 1],
  [3_500, maxBarrierBatch + 1, 2],
  [3_600, maxBarrierBatch + 1, 1],
])("%i seconds after a thread of %i runs was deleted an admission takes %i calls", async (seconds, count, calls) => {
  await using fixture = await RedisFixture.open();
  const saver = await fixture.saver();
  for (let made = 0; made < count; made++) await admitAndCancel(saver, `other${made}`);
  await saver.deleteThread("t");
  expect(await fixture.command("OBJECT", "ENCODING", fixture.key("t", "head"))).toBe("listpack");
  await fixture.command("HINCRBY", fixture.key("t", "head"), "barredAt", String(-seconds));
  expect(await callsToAdmit(saver)).toBe(calls);
});

test("evicts threads with many runs from the index one at a time", async () => {
  await using fixture = await RedisFixture.open();
  const saver = await fixture.saver();
  for (const threadId of ["a", "b"]) {
    for (let made = 0; made < 60; made++) await commitFinalStep(saver, await admitAndClaim(saver, { threadId }));
  }
  const { mock } = vi.spyOn(ScriptClient.prototype, "run");
  await Promise.all([saver.deleteThread("a"), saver.deleteThread("b")]);
  const steps = mock.calls.map(([script]) => [index.mark, index.evict].indexOf(script)).filter((at) => at >= 0);
  expect(steps).toEqual([0, 1, 0, 1]);
});
