/**
 * P7: responses that are lost after the server applied the write. Each test first prepares its statement on the saver's
 * only connection, so that the lost response is the actual result.
 */
import { afterEach, beforeEach, expect, test } from "vitest";
import type { PostgresSaver } from "../../../../adapters/postgres/mod.ts";
import { adopt } from "../../../../src/run/lifecycle/state-transitions.ts";
import { assertOk, assertOutcomes, rejects } from "../../../../src/testing/assert.ts";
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
} from "../../../../src/testing/conformance/fixtures.ts";
import { Network, Stage } from "./fixture.ts";

let stage: Stage;
let network: Network;
let far: PostgresSaver;
let near: PostgresSaver;
let holding: HeldClaim;

beforeEach(async () => {
  stage = await Stage.open();
  network = await Network.to(stage.url);
  near = await stage.saver();
  far = await stage.saver({ url: network.url, connections: 1 });
  holding = await admitAndClaim(near);
  await commitStep(near, holding);
});

afterEach(async () => {
  await stage[Symbol.asyncDispose]();
  await network[Symbol.asyncDispose]();
});

/** Drops the call's first response, and blocks the retry until `meanwhile` has finished. */
async function losing<T>(step: () => Promise<T>, meanwhile: () => Promise<unknown> = async () => {}): Promise<T> {
  let done: Promise<unknown> | undefined;
  network.onAnswer = () => {
    if (done) return true;
    const closing = network.refuse();
    done = meanwhile().finally(async () => (await closing)());
    return false;
  };
  const answer = await step();
  expect(done, "a response to be lost").toBeDefined();
  await done;
  network.onAnswer = () => true;
  return answer;
}

test("P7: applies a final commit with writes once", async () => {
  const warm = await admitAndClaim(near);
  await commitStep(far, warm, { writes: [taskWrites(warm, "t")], finish: finishOf(warm) });
  const { threadId, runId } = holding;
  const next = await admitRun(near, { threadId });
  const commit = nextCommit(holding, { writes: [taskWrites(holding, "t")], finish: finishOf(holding) });
  assertOk(await losing(() => far.commit([commit])));
  expect((await near.list({ threadId, limit: 10 })).length).toBe(2);
  expect((await requireRun(near, runId)).state).toMatchObject({ status: "succeeded", revision: 3 });
  expect((await requireRun(near, next.spec.runId)).active).toBe(true);
});

test("P7: applies a plain commit once", async () => {
  await commitStep(far, await admitAndClaim(near));
  const commit = nextCommit(holding);
  assertOk(await losing(() => far.commit([commit])));
  advanceHead(holding, commit);
  await commitStep(far, holding);
  expect((await near.list({ threadId: holding.threadId, limit: 10 })).map(({ checkpoint }) => checkpoint.seq)).toEqual([
    3, 2, 1,
  ]);
});

test("P6, P7: a retried batch fails only for the thread that was taken over in between", async () => {
  const all = [holding, await admitAndClaim(near), await admitAndClaim(near)];
  const batch = () => all.map((one) => nextCommit(one));
  const warm = batch();
  assertOutcomes(await far.commit(warm), "ok", "ok", "ok");
  for (const [index, one] of all.entries()) advanceHead(one, warm[index]!);
  const record = await requireRun(near, holding.runId);
  const commits = batch();
  let fence: unknown;
  const results = await losing(
    () => far.commit(commits),
    async () => {
      const claim = await near.claim(claimRequest(record));
      fence = claim.fence;
      // The commit was applied, so the new owner resumes from it even though the old one gets FencedOut.
      expect(claim.head.commitId).toBe(commits[0]!.commitId);
    },
  );
  expect(fence).toBeDefined();
  assertOutcomes(results, "FencedOut", "ok", "ok");
});

test("P2, P7: a retried claim raises the epoch once", async () => {
  const record = await requireRun(near, holding.runId);
  const warm = await far.claim(claimRequest(record));
  const claim = await losing(() => far.claim(claimRequest(record)));
  expect(claim.fence.epoch).toBe(warm.fence.epoch + 1);
  expect(claim.record.state.revision).toBe(warm.record.state.revision + 1);
  assertOutcomes(await near.renew([{ fence: claim.fence, runId: holding.runId }]), "ok");
});

test("P7, P12: a retried admission creates one run", async () => {
  const warm = await admitRun(far);
  const record = await losing(() => admitRun(far, { threadId: warm.spec.threadId }));
  expect([record.ticket, record.active]).toEqual([2, false]);
  expect((await near.listRuns({ threadId: warm.spec.threadId, limit: 10 })).length).toBe(2);
});

test("P2, P7, P12: a retried admission with a claimer creates one run and one claim", async () => {
  const admit = () => {
    const claimer = { owner: "worker", nonce: freshId("nonce") };
    return far.admit({ spec: newSpec(), coordinator: null, whenBusy: "enqueue", claimer });
  };
  await admit();
  const { record, claim } = await losing(admit);
  expect(record).toEqual(await requireRun(near, record.spec.runId));
  expect(claim).toMatchObject({ fence: { epoch: 1 }, head: { seq: 0 } });
  assertOutcomes(await near.renew([{ fence: claim!.fence, runId: record.spec.runId }]), "ok");
});

test("P7, P10: retries task writes and renewals", async () => {
  const { fence, runId, threadId } = holding;
  const put = (taskId: string) => far.putWrites([{ fence, writes: [taskWrites(holding, taskId)] }]);
  assertOk(await put("a"));
  assertOk(await losing(() => put("b")));
  expect((await near.get(threadId, ""))?.writes.map(({ taskId }) => taskId)).toEqual(["a", "b"]);
  assertOutcomes(await far.renew([{ fence, runId }]), "ok");
  assertOutcomes(await losing(() => far.renew([{ fence, runId }])), "ok");
});

test("P7, P11: a retried update succeeds unless another client has changed the record", async () => {
  const { runId } = holding;
  const first = await far.updateRun(runId, adopt(await requireRun(near, runId), "coordinator-1"));
  const second = await losing(() => far.updateRun(runId, adopt(first, "coordinator-2")));
  expect(second.state).toMatchObject({ coordinator: "coordinator-2", revision: first.state.revision + 1 });
  await far.updateRun(runId, adopt(second, "coordinator-3"));
  const third = await requireRun(near, runId);
  // The retry must not report success for a change that is no longer stored.
  await losing(
    () => rejects(far.updateRun(runId, adopt(third, "coordinator-4")), "Conflict"),
    async () => near.updateRun(runId, adopt(await requireRun(near, runId), "coordinator-5")),
  );
  expect((await requireRun(near, runId)).state.coordinator).toBe("coordinator-5");
});
