/** Conformance cases for admission: an accepted run is stored exactly once and in order (P11, P12, P15). */

import type { RunRecord, RunSpec } from "../../../run/run-record.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import { assertFailed, assertOk, assertOutcomes, check, equal, rejects } from "../../assert.ts";
import type { ConformanceCase } from "../conformance-case.ts";
import {
  admitAndClaim,
  admitRun,
  bytes,
  claimRequest,
  commitFinalStep,
  freshId,
  newSpec,
  nextCommit,
  requireRun,
  toHeldClaim,
} from "../fixtures.ts";

const admittedRunIsDurable: ConformanceCase = {
  description: "every client finds an acknowledged run, by ID and in the queue",
  name: "an admitted run is durable whole before it is acknowledged: any client finds it, by id and in the queue",
  rules: ["P12"],
  async run({ open }) {
    const spec: RunSpec = newSpec({
      kind: "resume",
      graph: { name: "mail triage / ü", version: "sha256:0" },
      input: new Uint8Array([0, 1, 255, 0]),
      fromCheckpointId: "some-checkpoint",
      residency: { regions: ["eu-west-1", "eu-north-1"] },
      caller: "user-1",
      key: "tenant-1",
      priority: "low",
      trace: {
        traceparent: "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
        tracestate: "a=b",
        baggage: "c=d",
      },
      deadlineMs: 60_000,
    });
    const ruled = { store: "ruled", region: "eu-west-1" };
    const saver = await open(ruled);
    const { record, created } = await saver.admit({ spec, coordinator: "coordinator-1", whenBusy: "reject" });
    equal(created, true, "created");
    equal(record.spec, spec, "spec as admitted");
    const fresh = {
      status: "queued",
      revision: 1,
      attempt: 1,
      poison: 0,
      owner: null,
      coordinator: "coordinator-1",
      lease: 0,
    };
    const rest = { claimSeq: null, cancelRequested: false, outcome: null, history: [] };
    equal(record.state, { ...fresh, ...rest }, "state as admitted");
    equal([record.ticket, record.active, record.headSeq], [1, true, 0], "ticket, active, headSeq");
    await saver.close();
    const other = await open(ruled);
    equal(await other.getRun(spec.runId), record, "record by id, after the admitting client is gone");
    equal(await other.listRuns({ statuses: ["queued"], limit: 10 }), [record], "queued runs");
    check((await other.getRun("unknown-run")) === undefined, "undefined for an unknown run");
  },
};

const rejectsRunOutsideRegion: ConformanceCase = {
  description: "rejects a run whose residency rule excludes the store's region, and stores nothing",
  name: "a run whose rule leaves the store's region out is refused by the store's own tag, and leaves nothing",
  rules: ["P26"],
  async run({ open }) {
    const [eu, nowhere] = [await open({ store: "eu", region: "eu-west-1" }), await open({ store: "nowhere" })];
    const admit = (saver: Saver, ...regions: string[]) =>
      saver.admit({ spec: newSpec({ residency: { regions } }), coordinator: null, whenBusy: "enqueue" });
    await rejects(admit(eu, "us-east-1", "eu-west-2"), "ResidencyViolation");
    await rejects(admit(eu, ""), "ResidencyViolation");
    await rejects(admit(nowhere, "eu-west-1"), "ResidencyViolation");
    await rejects(admit(nowhere, ""), "ResidencyViolation");
    for (const saver of [eu, nowhere]) equal(await saver.listRuns({ limit: 10 }), [], "runs in the store");
    equal((await admit(eu, "us-east-1", "eu-west-1")).created, true, "created");
  },
};

const admissionIsIdempotent: ConformanceCase = {
  description: "a duplicate run ID returns the existing run, or AlreadyExists if the input differs",
  name: "the same runId with the same input is the run that is there, whatever became of it; other input is AlreadyExists",
  rules: ["P12"],
  async run({ open }) {
    const saver = await open();
    const spec = newSpec({ inputHash: "a" });
    const first = await saver.admit({ spec, coordinator: "coordinator-1", whenBusy: "reject" });
    const again = { ...spec, correlationId: "correlation-2", createdAtMs: 5 };
    const second = await (await open()).admit({ spec: again, coordinator: "coordinator-2", whenBusy: "reject" });
    equal(second, { record: first.record, created: false }, "second admission");
    const other = { ...spec, inputHash: "b", input: bytes("other") };
    await rejects(saver.admit({ spec: other, coordinator: null, whenBusy: "enqueue" }), "AlreadyExists");
    const held = toHeldClaim(await saver.claim(claimRequest(first.record)));
    await commitFinalStep(saver, held);
    const ended = await saver.admit({ spec, coordinator: null, whenBusy: "reject" });
    equal([ended.created, ended.record.state.status], [false, "succeeded"], "admission of a run that has ended");
    await rejects(saver.admit({ spec: other, coordinator: null, whenBusy: "enqueue" }), "AlreadyExists");
    equal((await saver.listRuns({ threadId: spec.threadId, limit: 10 })).length, 1, "runs on the thread");
  },
};

const concurrentDuplicatesCreateOneRun: ConformanceCase = {
  description: "concurrent admissions of one run ID create one run with one ticket",
  name: "the same runId admitted by several clients at once is one run with one ticket",
  rules: ["P12"],
  async run({ open }) {
    const savers = [await open(), await open(), await open()];
    for (let round = 0; round < 10; round++) {
      const spec = newSpec({ threadId: "busy-door" });
      const admissions = [...savers, ...savers].map((saver) =>
        saver.admit({ spec, coordinator: null, whenBusy: "enqueue" }),
      );
      const results = await Promise.all(admissions);
      equal(results.filter((result) => result.created).length, 1, "admissions that created the run");
      equal(new Set(results.map((result) => result.record.ticket)).size, 1, "tickets");
    }
    equal((await savers[0]!.listRuns({ threadId: "busy-door", limit: 100 })).length, 10, "runs on the thread");
  },
};

const rejectsBusyThread: ConformanceCase = {
  description: "whenBusy reject fails with ThreadBusy on a busy thread and stores nothing",
  name: "reject: a thread with a run that is not finished is ThreadBusy, and nothing is stored",
  rules: ["P3", "P12"],
  async run({ open }) {
    const saver = await open();
    const first = await admitRun(saver, {}, "reject");
    const { threadId } = first.spec;
    const second = newSpec({ threadId });
    const refusedOnce = { spec: second, coordinator: null, whenBusy: "reject" } as const;
    await rejects(saver.admit(refusedOnce), "ThreadBusy");
    const held = toHeldClaim(await saver.claim(claimRequest(first)));
    await rejects(saver.admit(refusedOnce), "ThreadBusy");
    check((await saver.getRun(second.runId)) === undefined, "no record of the refused run");
    await commitFinalStep(saver, held);
    const admission = await saver.admit(refusedOnce);
    equal([admission.created, admission.record.active], [true, true], "admission once the thread is free");
  },
};

const concurrentRejectAdmitsOne: ConformanceCase = {
  description: "exactly one concurrent admission with whenBusy reject gets the thread",
  name: "reject by several clients at once: exactly one gets the thread",
  rules: ["P3", "P12"],
  async run({ open }) {
    const savers = [await open(), await open(), await open()];
    for (let round = 0; round < 10; round++) {
      const threadId = freshId("thread");
      const results = await Promise.allSettled(
        [...savers, ...savers].map((saver) => admitRun(saver, { threadId }, "reject")),
      );
      equal(results.filter((result) => result.status === "fulfilled").length, 1, "accepted runs");
      for (const result of results) {
        if (result.status === "rejected") await rejects(Promise.reject(result.reason), "ThreadBusy");
      }
    }
  },
};

const activatesInTicketOrder: ConformanceCase = {
  description: "activates a thread's queued runs one at a time in ticket order",
  name: "enqueue: runs of a thread become active one by one, in the order of their tickets",
  rules: ["P12", "P13"],
  async run({ open }) {
    const saver = await open();
    const threadId = freshId("thread");
    const records: RunRecord[] = [];
    // These IDs deliberately sort differently from their admission order.
    for (const runId of ["z", "b", "y", "a", "x"]) records.push(await admitRun(saver, { threadId, runId }));
    equal(
      records.map((record) => record.ticket),
      [1, 2, 3, 4, 5],
      "tickets",
    );
    for (const [index, record] of records.entries()) {
      const all = await Promise.all(records.map((run) => requireRun(saver, run.spec.runId)));
      equal(
        all.findIndex((run) => run.active),
        index,
        "index of the active run",
      );
      equal(all.filter((run) => run.active).length, 1, "active runs");
      const held = toHeldClaim(await saver.claim(claimRequest(record)), versionsAfter(index));
      await commitFinalStep(saver, held);
    }
    equal((await requireRun(saver, "x")).active, false, "active flag of the last run after it finished");
    equal((await admitRun(saver, { threadId })).ticket, 6, "next ticket");
  },
};

function versionsAfter(commits: number): Record<string, number> {
  return commits === 0 ? {} : { count: commits };
}

const concurrentEnqueueGetsUniqueTickets: ConformanceCase = {
  description: "concurrently enqueued runs get distinct tickets, and one is active",
  name: "runs enqueued on one thread by several clients at once: each gets a ticket of its own, one is active",
  rules: ["P12"],
  async run({ open }) {
    const savers = [await open(), await open(), await open()];
    const threadId = freshId("thread");
    const records = await Promise.all(
      Array.from({ length: 24 }, (_, index) => admitRun(savers[index % savers.length]!, { threadId })),
    );
    const tickets = records.map((record) => record.ticket).sort((a, b) => a - b);
    equal(
      tickets,
      Array.from({ length: 24 }, (_, index) => index + 1),
      "tickets",
    );
    const all = await savers[0]!.listRuns({ threadId, limit: 100 });
    equal(
      all.filter((record) => record.active).map((record) => record.ticket),
      [1],
      "tickets of active runs",
    );
  },
};

const admissionDuringFinishActivates: ConformanceCase = {
  description: "a run admitted while another finishes always becomes active",
  name: "a run admitted while another finishes is never left behind: it is active, or it becomes so",
  rules: ["P9", "P12"],
  async run({ open }) {
    const [a, b] = [await open(), await open()];
    for (let round = 0; round < 40; round++) {
      const held = await admitAndClaim(a);
      const { threadId } = held;
      const both = [() => commitFinalStep(a, held), () => admitRun(b, { threadId })] as const;
      const order = round % 2 === 0 ? both : ([both[1], both[0]] as const);
      await Promise.all(order.map((work) => work()));
      const all = await a.listRuns({ threadId, limit: 10 });
      equal(
        all.map((record) => record.active).sort(),
        [false, true],
        "active flags of the finished run and its successor",
      );
      equal(all.find((record) => record.active)?.state.status, "queued", "status of the active run");
    }
  },
};

const admitsAndClaimsTogether: ConformanceCase = {
  description: "an admission with a claimer claims idempotently, or queues if the thread is busy",
  name: "a run admitted for its claimer is as if claimed after: once, however often it is said; behind another run it waits",
  rules: ["P1", "P7", "P12"],
  async run({ open }) {
    const [saver, other] = [await open(), await open()];
    const { threadId, runId } = newSpec();
    const first = await admitWithClaimer(saver, { threadId, runId });
    equal([first.claim.fence.epoch, first.claim.head.seq, first.claim.record.state.base], [1, 0, null], "first claim");
    const again = await other.admit(first.admission);
    equal(again, { record: first.claim.record, created: false, claim: first.made }, "the same admission again");
    const elsewhere = await other.admit({ ...first.admission, claimer: freshClaimer() });
    equal(elsewhere, { record: first.claim.record, created: false }, "the same run for another claimer");
    const behind = newSpec({ threadId });
    const waiting = await other.admit({ ...first.admission, spec: behind, claimer: freshClaimer() });
    const { active, state } = waiting.record;
    equal(
      [waiting.claim, active, state.status, state.owner],
      [undefined, false, "queued", null],
      "run queued behind the claimed run",
    );
    const held = toHeldClaim(first.claim);
    await commitFinalStep(saver, held);
    await commitFinalStep(saver, toHeldClaim(await saver.claim(claimRequest(waiting.record)), held.versions));
    const head = await saver.head(threadId);
    const last = await admitWithClaimer(other, { threadId });
    equal([last.claim.fence.epoch, last.claim.head], [3, head], "claim on a thread that was used before");
    equal(
      [last.claim.record.state.base, last.claim.record.state.claimSeq],
      [head?.checkpointId, 2],
      "base checkpoint and claimSeq",
    );
    assertFailed(await saver.commit([nextCommit(held)]), "FencedOut");
    await commitFinalStep(other, toHeldClaim(last.claim));
    const fork = await admitWithClaimer(saver, { threadId, fromCheckpointId: `${runId}//1` });
    equal(fork.claim.record.state.base, `${runId}//1`, "base checkpoint of a fork");
  },
};

const concurrentClaimersGetOneClaim: ConformanceCase = {
  description: "of concurrent admissions with claimers, only the active run can get a claim",
  name: "runs admitted for their claimers on one thread at once: one holds it at most, and only the active one",
  rules: ["P1", "P3", "P12"],
  async run({ open }) {
    const savers = [await open(), await open(), await open()];
    for (let round = 0; round < 10; round++) {
      const { threadId } = newSpec();
      const admissions = [...savers, ...savers].map((saver) =>
        saver.admit({ spec: newSpec({ threadId }), coordinator: null, whenBusy: "enqueue", claimer: freshClaimer() }),
      );
      const results = await Promise.all(admissions);
      equal(results.filter(({ record }) => record.active).length, 1, "active runs");
      for (const { claim, record } of results) {
        equal(
          [record.state.status, record.active],
          claim ? ["running", true] : ["queued", record.active],
          "status and active flag",
        );
        if (claim) assertOutcomes(await savers[0]!.renew([{ fence: claim.fence, runId: record.spec.runId }]), "ok");
      }
    }
  },
};

/** Admits and claims a run. The saver may do both in one step. */
async function admitWithClaimer(saver: Saver, given: Partial<RunSpec>) {
  const admission = { spec: newSpec(given), coordinator: null, whenBusy: "enqueue", claimer: freshClaimer() } as const;
  const { record, created, claim: made } = await saver.admit(admission);
  equal(created, true, "created");
  const claim = made ? { ...made, record } : await saver.claim(claimRequest(record, admission.claimer));
  equal(await requireRun(saver, record.spec.runId), claim.record, "record in the store");
  equal(
    [claim.record.state.status, claim.record.state.owner],
    ["running", admission.claimer.owner],
    "status and owner",
  );
  assertOk(await saver.putWrites([{ fence: claim.fence, writes: [] }]));
  return { admission, made, claim };
}

function freshClaimer() {
  return { owner: freshId("worker"), nonce: freshId("nonce") };
}

export const admissionCases: readonly ConformanceCase[] = [
  admittedRunIsDurable,
  admissionIsIdempotent,
  rejectsRunOutsideRegion,
  concurrentDuplicatesCreateOneRun,
  rejectsBusyThread,
  concurrentRejectAdmitsOne,
  activatesInTicketOrder,
  concurrentEnqueueGetsUniqueTickets,
  admissionDuringFinishActivates,
  admitsAndClaimsTogether,
  concurrentClaimersGetOneClaim,
];
