/**
 * P7: responses that are lost after the server applied the write. Each test first prepares its statement on the saver's
 * only connection, so that the lost response is the actual result.
 */
import { afterEach, beforeEach, expect, test } from "vitest";
import type { PostgresSaver } from "../../../../../adapters/postgres/mod.ts";
import { adopt } from "../../../../../src/run/lifecycle/state-transitions.ts";
import type { RunRecord } from "../../../../../src/run/run-record.ts";
import { assertOk, assertOutcomes, rejects } from "../../../../../src/testing/assert.ts";
import {
  admitAndClaim,
  admitRun,
  advanceHead,
  claimRequest,
  commitStep,
  finishOf,
  freshId,
  type HeldClaim,
  newSpec,
  nextCommit,
  requireRun,
  taskWrites,
} from "../../../../../src/testing/conformance/fixtures.ts";
import { PostgresFixture, PostgresProxy } from "../fixture.ts";

let fixture: PostgresFixture;
let network: PostgresProxy;
let proxied: PostgresSaver;
let direct: PostgresSaver;
let held: HeldClaim;

beforeEach(async () => {
  fixture = await PostgresFixture.open();
  network = await PostgresProxy.to(fixture.url);
  direct = await fixture.saver();
  proxied = await fixture.saver({ url: network.url, connections: 1 });
  held = await admitAndClaim(direct);
  await commitStep(direct, held);
});

afterEach(async () => {
  await fixture[Symbol.asyncDispose]();
  await network[Symbol.asyncDispose]();
});

/** Drops the call's first response, and blocks the retry until `meanwhile` has finished. */
async function withLostResponse<T>(
  step: () => Promise<T>,
  meanwhile: () => Promise<unknown> = async () => {},
): Promise<T> {
  let done: Promise<unknown> | undefined;
  network.onResponse = () => {
    if (done) return true;
    const closing = network.refuse();
    done = meanwhile().finally(async () => (await closing)());
    return false;
  };
  const result = await step();
  expect(done, "a response to be lost").toBeDefined();
  await done;
  network.onResponse = () => true;
  return result;
}

test("P7: applies a final commit with writes once", async () => {
  const warm = await admitAndClaim(direct);
  await commitStep(proxied, warm, { writes: [taskWrites(warm, "t")], finish: finishOf(warm) });
  const { threadId, runId } = held;
  const next = await admitRun(direct, { threadId });
  const commit = nextCommit(held, { writes: [taskWrites(held, "t")], finish: finishOf(held) });
  assertOk(await withLostResponse(() => proxied.commit([commit])));
  expect((await direct.list({ threadId, limit: 10 })).length).toBe(2);
  expect((await requireRun(direct, runId)).state).toMatchObject({ status: "succeeded", revision: 3 });
  expect((await requireRun(direct, next.spec.runId)).active).toBe(true);
});

test("P7: applies a plain commit once", async () => {
  await commitStep(proxied, await admitAndClaim(direct));
  const commit = nextCommit(held);
  assertOk(await withLostResponse(() => proxied.commit([commit])));
  advanceHead(held, commit);
  await commitStep(proxied, held);
  expect((await direct.list({ threadId: held.threadId, limit: 10 })).map(({ checkpoint }) => checkpoint.seq)).toEqual([
    3, 2, 1,
  ]);
});

test("P6, P7: a retried batch fails only for the thread that was taken over in between", async () => {
  const all = [held, await admitAndClaim(direct), await admitAndClaim(direct)];
  const batch = () => all.map((owner) => nextCommit(owner));
  const warm = batch();
  assertOutcomes(await proxied.commit(warm), "ok", "ok", "ok");
  for (const [index, owner] of all.entries()) advanceHead(owner, warm[index]!);
  const record = await requireRun(direct, held.runId);
  const commits = batch();
  let fence: unknown;
  const results = await withLostResponse(
    () => proxied.commit(commits),
    async () => {
      const claim = await direct.claim(claimRequest(record));
      fence = claim.fence;
      // The commit was applied, so the new owner resumes from it even though the old one gets FencedOut.
      expect(claim.head.commitId).toBe(commits[0]!.commitId);
    },
  );
  expect(fence).toBeDefined();
  assertOutcomes(results, "FencedOut", "ok", "ok");
});

test("P2, P7: a retried claim raises the epoch once", async () => {
  const record = await requireRun(direct, held.runId);
  const warm = await proxied.claim(claimRequest(record));
  const claim = await withLostResponse(() => proxied.claim(claimRequest(record)));
  expect(claim.fence.epoch).toBe(warm.fence.epoch + 1);
  expect(claim.record.state.revision).toBe(warm.record.state.revision + 1);
  assertOutcomes(await direct.renew([{ fence: claim.fence, runId: held.runId }]), "ok");
});

test("P7, P12: a retried admission creates one run", async () => {
  const warm = await admitRun(proxied);
  const record = await withLostResponse(() => admitRun(proxied, { threadId: warm.spec.threadId }));
  expect([record.ticket, record.active]).toEqual([2, false]);
  expect((await direct.listRuns({ threadId: warm.spec.threadId, limit: 10 })).length).toBe(2);
});

test("P2, P7, P12: a retried admission with a claimer creates one run and one claim", async () => {
  const admit = () => {
    const claimer = { owner: "worker", nonce: freshId("nonce") };
    return proxied.admit({ spec: newSpec(), coordinator: null, whenBusy: "enqueue", claimer });
  };
  await admit();
  const { record, claim } = await withLostResponse(admit);
  expect(record).toEqual(await requireRun(direct, record.spec.runId));
  expect(claim).toMatchObject({ fence: { epoch: 1 }, head: { seq: 0 } });
  assertOutcomes(await direct.renew([{ fence: claim!.fence, runId: record.spec.runId }]), "ok");
});

test("P7, P10: retries task writes and renewals", async () => {
  const { fence, runId, threadId } = held;
  const put = (taskId: string) => proxied.putWrites([{ fence, writes: [taskWrites(held, taskId)] }]);
  assertOk(await put("a"));
  assertOk(await withLostResponse(() => put("b")));
  expect((await direct.get(threadId, ""))?.writes.map(({ taskId }) => taskId)).toEqual(["a", "b"]);
  assertOutcomes(await proxied.renew([{ fence, runId }]), "ok");
  assertOutcomes(await withLostResponse(() => proxied.renew([{ fence, runId }])), "ok");
});

test("P7, P11: a retried update succeeds unless another client has changed the record", async () => {
  const { runId } = held;
  const first = await proxied.updateRun(runId, adopt(await requireRun(direct, runId), "coordinator-1"));
  const second = await withLostResponse(() => proxied.updateRun(runId, adopt(first, "coordinator-2")));
  expect(second.state).toMatchObject({ coordinator: "coordinator-2", revision: first.state.revision + 1 });
  await proxied.updateRun(runId, adopt(second, "coordinator-3"));
  const third = await requireRun(direct, runId);
  // The retry must not report success for a change that is no longer stored.
  await withLostResponse(
    () => rejects(proxied.updateRun(runId, adopt(third, "coordinator-4")), "Conflict"),
    async () => direct.updateRun(runId, adopt(await requireRun(direct, runId), "coordinator-5")),
  );
  expect((await requireRun(direct, runId)).state.coordinator).toBe("coordinator-5");
});

test("P7: a retried batch of replacements tells each run's own change from another's", async () => {
  const replace = (saver: PostgresSaver, run: RunRecord, coordinator: string) =>
    saver.waits.replaceRun(run, { state: adopt(run, coordinator) });
  const own = (await replace(proxied, await requireRun(direct, held.runId), "first"))!;
  const outdated = await requireRun(direct, (await admitAndClaim(direct)).runId);
  await replace(direct, outdated, "rival");
  const results = await withLostResponse(() =>
    Promise.all([outdated, own].map((run) => replace(proxied, run, "next"))),
  );
  expect(results.map((run) => run?.state.coordinator)).toEqual([undefined, "next"]);
});
