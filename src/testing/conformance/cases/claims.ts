/** Conformance cases for claims, fences and leases (P1-P5). */
import { requestCancel } from "../../../run/lifecycle/state-transitions.ts";
import { assertFailed, assertOk, assertOutcomes, check, equal, rejects } from "../../assert.ts";
import type { ConformanceCase } from "../conformance-case.ts";
import {
  admitAndClaim,
  admitRun,
  claimRequest,
  commitFinalStep,
  commitStep,
  dumpThread,
  endState,
  handOffRun,
  nextCommit,
  requireRun,
  takeOverRun,
  taskWrites,
  toHeldClaim,
} from "../fixtures.ts";

const rejectsStaleClaims: ConformanceCase = {
  description: "rejects claims of any but the active run's current attempt, without changing the epoch",
  name: "only the active run's own attempt may claim; all others are StaleAttempt and leave the epoch as it was",
  rules: ["P1", "P3"],
  async run({ open }) {
    const saver = await open();
    const active = await admitRun(saver);
    const { threadId } = active.spec;
    const behind = await admitRun(saver, { threadId });
    const elsewhere = await admitRun(saver);
    const first = await saver.claim(claimRequest(active));
    const before = await dumpThread(saver, threadId, [active.spec.runId, behind.spec.runId]);
    for (const request of [
      claimRequest(active, { attempt: 0 }),
      claimRequest(active, { attempt: 2 }),
      claimRequest(active, { attempt: 2, proposedEpoch: 1000 }),
      claimRequest(active, { runId: "unknown-run" }),
      claimRequest(active, { threadId: "unknown-thread" }),
      claimRequest(behind),
      claimRequest(elsewhere, { threadId }),
      claimRequest(active, { threadId: elsewhere.spec.threadId }),
    ]) {
      await rejects(saver.claim(request), "StaleAttempt");
    }
    equal(
      await dumpThread(saver, threadId, [active.spec.runId, behind.spec.runId]),
      before,
      "thread after refused claims",
    );
    assertOutcomes(await saver.renew([{ fence: first.fence, runId: active.spec.runId }]), "ok");
    const second = await saver.claim(claimRequest(active));
    equal(second.fence.epoch, first.fence.epoch + 1, "epoch of the next claim");
    check((await saver.getRun("unknown-run")) === undefined, "no record to appear from a refused claim");
    check((await saver.head("unknown-thread")) === undefined, "no thread to appear from a refused claim");
  },
};

const delayedDispatch: ConformanceCase = {
  description: "a dispatch delayed until a later attempt has finished cannot reapply the input",
  name: "a dispatch that arrives after a later attempt has finished cannot apply the input again",
  rules: ["P1"],
  async run({ open }) {
    const saver = await open();
    const record = await admitRun(saver);
    const delayed = claimRequest(record);
    const second = toHeldClaim(await saver.claim(claimRequest(await handOffRun(saver, record.spec.runId))));
    await commitFinalStep(saver, second);
    const before = await dumpThread(saver, record.spec.threadId, [record.spec.runId]);
    await rejects((await open()).claim(delayed), "StaleAttempt");
    await rejects(saver.claim({ ...delayed, attempt: 2 }), "StaleAttempt");
    equal(await dumpThread(saver, record.spec.threadId, [record.spec.runId]), before, "thread after the late claim");
  },
};

const claimMarksRunRunning: ConformanceCase = {
  description: "a claim marks the run as running and records its owner and starting commit",
  name: "a claim sets the run to running, with owner and the commit number it started from",
  rules: ["P1", "P14"],
  async run({ open }) {
    const saver = await open();
    const record = await admitRun(saver);
    const claim = await saver.claim(claimRequest(record, { owner: "worker-a" }));
    equal(claim.head, { commitId: null, seq: 0, checkpointId: null, runId: null }, "head of a thread without commits");
    check(claim.fence.epoch >= 1, "an epoch of at least 1");
    const { state } = claim.record;
    equal([state.status, state.owner, state.attempt, state.claimSeq], ["running", "worker-a", 1, 0], "claimed state");
    equal(state.revision, record.state.revision + 1, "revision");
    check(state.lease > record.state.lease, "the claim to increment the lease counter");
    equal(await requireRun(await open(), record.spec.runId), claim.record, "record as another client reads it");
    const held = toHeldClaim(claim);
    await commitStep(saver, held);
    equal((await requireRun(saver, held.runId)).headSeq, 1, "headSeq after one commit");
    const second = await saver.claim(claimRequest(await handOffRun(saver, held.runId), { owner: "worker-b" }));
    const again = second.record.state;
    equal([again.owner, again.attempt, again.claimSeq], ["worker-b", 2, 1], "state under the second claim");
    equal(second.head, held.head, "head that the second claim starts from");
  },
};

const growingEpochs: ConformanceCase = {
  description: "a thread's epoch increases with every claim, across attempts, runs and clients",
  name: "every claim of a thread has a higher epoch, over attempts, over runs and over clients",
  rules: ["P2"],
  async run({ open }) {
    let last = 0;
    const threadId = "growing";
    for (let round = 0; round < 4; round++) {
      const saver = await open();
      let held = await admitAndClaim(saver, { threadId });
      for (let attempt = 1; attempt < 4; attempt++) {
        check(held.fence.epoch > last, `an epoch above ${last}, got ${held.fence.epoch}`);
        last = held.fence.epoch;
        held = await takeOverRun(await open(), held);
      }
      check(held.fence.epoch > last, `an epoch above ${last}, got ${held.fence.epoch}`);
      last = held.fence.epoch;
      await commitFinalStep(saver, held);
    }
  },
};

const claimIsIdempotentByNonce: ConformanceCase = {
  description: "a claim retried with the same nonce is idempotent",
  name: "a claim issued again with its nonce after a lost answer is the same claim",
  rules: ["P2", "P7"],
  async run({ open }) {
    const saver = await open();
    const request = claimRequest(await admitRun(saver));
    await saver.claim(request).then(() => undefined);
    const other = await open();
    const again = await other.claim(request);
    const third = await saver.claim(request);
    equal(third, again, "the same claim issued again");
    equal(third.record.state.revision, 2, "revision: claimed once");
    const held = toHeldClaim(again);
    await commitStep(saver, held);
    equal((await other.claim(request)).fence, again.fence, "fence after a commit");
    await handOffRun(saver, request.runId);
    await rejects(saver.claim(request), "StaleAttempt");
  },
};

const newNonceFencesOldClaim: ConformanceCase = {
  description: "a claim of the same attempt with a new nonce fences out the first",
  name: "a second claim of the same attempt with another nonce is another owner, and fences the first out",
  rules: ["P2"],
  async run({ open }) {
    const [a, b] = [await open(), await open()];
    const record = await admitRun(a);
    const first = toHeldClaim(await a.claim(claimRequest(record)));
    const second = toHeldClaim(await b.claim(claimRequest(record)));
    equal(second.fence.epoch, first.fence.epoch + 1, "epoch of the second claim");
    assertFailed(await a.commit([nextCommit(first)]), "FencedOut");
    assertOk(await b.commit([nextCommit(second)]));
  },
};

const fenceNeedsEpochAndNonce: ConformanceCase = {
  description: "a fence must match both the epoch and the nonce",
  name: "an epoch without its nonce, or a nonce without its epoch, is no fence",
  rules: ["P2"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver);
    await commitStep(saver, held);
    const { fence, threadId, runId } = held;
    const before = await dumpThread(saver, threadId, [runId]);
    for (const wrong of [
      { ...fence, nonce: "another-nonce-of-22-chars" },
      { ...fence, nonce: "" },
      { ...fence, epoch: fence.epoch - 1 },
      { ...fence, epoch: fence.epoch + 1 },
      { ...fence, threadId: "unknown-thread" },
    ]) {
      assertFailed(await saver.commit([nextCommit({ ...held, fence: wrong })]), "FencedOut");
      assertFailed(await saver.putWrites([{ fence: wrong, writes: [taskWrites(held, "t")] }]), "FencedOut");
      assertOutcomes(await saver.renew([{ fence: wrong, runId }]), "FencedOut");
    }
    equal(await dumpThread(saver, threadId, [runId]), before, "thread after writes under wrong fences");
  },
};

const proposedEpoch: ConformanceCase = {
  description: "uses a proposed epoch only if it is higher than the next one",
  name: "a proposed epoch is taken where it is above the next one, and never lowers it",
  rules: ["P2"],
  async run({ open }) {
    const saver = await open();
    const record = await admitRun(saver);
    const epochs: number[] = [];
    for (const proposed of [100, 7, 102, 103, undefined, 5_000_000_000]) {
      const request = claimRequest(record, proposed === undefined ? {} : { proposedEpoch: proposed });
      epochs.push((await saver.claim(request)).fence.epoch);
    }
    equal(epochs, [100, 101, 102, 103, 104, 5_000_000_000], "epochs");
  },
};

const concurrentClaims: ConformanceCase = {
  description: "concurrent claims get distinct epochs, and only the highest is valid",
  name: "claims that race get an epoch each, and only the highest holds",
  rules: ["P1", "P2"],
  async run({ open }) {
    const savers = [await open(), await open(), await open(), await open()];
    const record = await admitRun(savers[0]!);
    const claims = await Promise.all(
      savers.flatMap((saver) => [saver.claim(claimRequest(record)), saver.claim(claimRequest(record))]),
    );
    const epochs = claims.map((claim) => claim.fence.epoch).sort((a, b) => a - b);
    equal(epochs, [1, 2, 3, 4, 5, 6, 7, 8], "epochs of eight claims");
    const renewed = await savers[0]!.renew(claims.map(({ fence }) => ({ fence, runId: record.spec.runId })));
    const holders = claims.filter((_, index) => renewed[index]!.ok);
    equal(
      holders.map((claim) => claim.fence.epoch),
      [8],
      "epochs that can still renew",
    );
    equal((await requireRun(savers[1]!, record.spec.runId)).state.owner, holders[0]!.record.state.owner, "owner");
  },
};

const onlyOwnerRenewsLease: ConformanceCase = {
  description: "only the owner's renewals increment the lease, and updates never reset it",
  name: "the holder's renewals count the lease up; no other's do, and no coordinator's update sets it back",
  rules: ["P4"],
  async run({ open }) {
    const saver = await open();
    const first = await admitAndClaim(saver);
    const { runId } = first;
    const claimed = await requireRun(saver, runId);
    for (let count = 0; count < 3; count++) assertOutcomes(await saver.renew([{ fence: first.fence, runId }]), "ok");
    const renewed = await requireRun(saver, runId);
    check(renewed.state.lease >= claimed.state.lease + 3, "the lease to grow with each renewal");
    equal(renewed.state.revision, claimed.state.revision, "revision: a renewal must not fail a compare-and-set");
    // This update is based on a record that was read before the renewals.
    const adopted = await saver.updateRun(runId, {
      ...claimed.state,
      coordinator: "coordinator-2",
      revision: claimed.state.revision + 1,
    });
    check(adopted.state.lease >= renewed.state.lease, "an update to leave the lease as it is");
    const second = await takeOverRun(await open(), first);
    const taken = await requireRun(saver, runId);
    assertOutcomes(await saver.renew([{ fence: first.fence, runId }]), "FencedOut");
    equal((await requireRun(saver, runId)).state.lease, taken.state.lease, "lease after an old owner's renewal");
    const behind = await admitRun(saver, { threadId: first.threadId });
    const elsewhere = await admitAndClaim(saver);
    for (const other of ["unknown-run", behind.spec.runId, elsewhere.runId]) {
      const before = await saver.getRun(other);
      assertOutcomes(await saver.renew([{ fence: second.fence, runId: other }]), "FencedOut");
      equal(await saver.getRun(other), before, "record of an unrelated run after a rejected renewal");
    }
    assertOutcomes(await saver.renew([]));
  },
};

const claimDoesNotWaitForLease: ConformanceCase = {
  description: "a claim does not wait for the previous lease to expire",
  name: "the store makes no claimer wait for a lease: leases decide only who may try",
  rules: ["P4"],
  async run({ open }) {
    const saver = await open();
    const first = await admitAndClaim(saver);
    assertOutcomes(await saver.renew([{ fence: first.fence, runId: first.runId }]), "ok");
    const second = await takeOverRun(await open(), first);
    check(second.fence.epoch > first.fence.epoch, "a claim right after a renewal to succeed");
  },
};

const renewBatch: ConformanceCase = {
  description: "reports fencing and cancellation separately for each renewal in a batch",
  name: "a batch of renewals is answered entry by entry: fence check and request to cancel",
  rules: ["P4", "P5", "P9"],
  async run({ open }) {
    const saver = await open();
    const [kept, cancelled, lost, ended] = [
      await admitAndClaim(saver),
      await admitAndClaim(saver),
      await admitAndClaim(saver),
      await admitAndClaim(saver),
    ];
    await saver.updateRun(cancelled.runId, requestCancel(await requireRun(saver, cancelled.runId)));
    await takeOverRun(saver, lost);
    await saver.updateRun(ended.runId, endState(await requireRun(saver, ended.runId), "cancelled"));
    const results = await saver.renew([ended, kept, lost, cancelled].map(({ fence, runId }) => ({ fence, runId })));
    assertOutcomes(results, "FencedOut", "ok", "FencedOut", "ok");
    equal(results[1], { ok: true, cancelRequested: false }, "renewal result of a running run");
    equal(results[3], { ok: true, cancelRequested: true }, "renewal result after a cancellation request");
  },
};

export const claimCases: readonly ConformanceCase[] = [
  rejectsStaleClaims,
  delayedDispatch,
  claimMarksRunRunning,
  growingEpochs,
  claimIsIdempotentByNonce,
  newNonceFencesOldClaim,
  fenceNeedsEpochAndNonce,
  proposedEpoch,
  concurrentClaims,
  onlyOwnerRenewsLease,
  claimDoesNotWaitForLease,
  renewBatch,
];
