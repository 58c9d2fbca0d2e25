// P7, P22: acknowledged writes are stored once and atomically despite lost requests, lost responses and crashes.
import { inspect } from "node:util";
import { afterAll, beforeAll, expect, test } from "vitest";
import { S3Saver } from "../../../../adapters/s3/mod.ts";
import { adopt } from "../../../../src/run/lifecycle/state-transitions.ts";
import type { RunRecord } from "../../../../src/run/record.ts";
import {
  admitAndClaim,
  bytes,
  claimRequest,
  commitFinalStep,
  commitStep,
  finishOf,
  freshId,
  newSpec,
  nextCommit,
  requireRun,
  takeOverRun,
  taskWrites,
  toHeldClaim,
} from "../../../../src/testing/conformance/fixtures.ts";
import { createBucket, type S3Server, startS3, type TestBucket } from "../../../support/s3.ts";
import { type Fault, type ProxiedRequest, S3Proxy } from "../../../support/s3-proxy.ts";
import { until } from "../../../support/wait.ts";

let bucket: TestBucket;
beforeAll(async () => {
  bucket = await createBucket();
}, 60_000);

async function behindProxy(options: { timeoutMs?: number } = {}) {
  const proxy = await S3Proxy.open(bucket.endpoint);
  const prefix = freshId("outage");
  const saver = new S3Saver({ ...bucket.options(proxy.endpoint), prefix, ...options });
  await saver.setup();
  const direct = new S3Saver({ ...bucket.options(), prefix });
  const dispose = async () => {
    await saver.close();
    await direct.close();
    await proxy[Symbol.asyncDispose]();
  };
  return { proxy, saver, direct, [Symbol.asyncDispose]: dispose };
}

const isHeadWrite = ({ method, key, conditional }: ProxiedRequest) =>
  method === "PUT" && conditional && key.includes("/heads/");

/** Injects the fault into the next `times` matching requests. */
function spoil(proxy: S3Proxy, fault: Fault, isMeant: (seen: ProxiedRequest) => boolean, times = 1): void {
  let left = times;
  proxy.fault = (seen) => {
    if (left === 0 || !isMeant(seen)) return undefined;
    left -= 1;
    return fault;
  };
}

test.each<Fault>(["lose", "cut", "refuse", "hang"])(
  "P7, P22: applies every head write once despite the fault '%s'",
  async (fault) => {
    await using stage = await behindProxy(fault === "hang" ? { timeoutMs: 300 } : {});
    const { proxy, saver, direct } = stage;
    const spec = newSpec();
    spoil(proxy, fault, isHeadWrite);
    const { record, created } = await saver.admit({ spec, coordinator: null, whenBusy: "reject" });
    expect([created, record.ticket]).toEqual([true, 1]);
    spoil(proxy, fault, isHeadWrite);
    const holding = toHeldClaim(await saver.claim(claimRequest(record)));
    expect(holding.fence.epoch).toBe(1);
    spoil(proxy, fault, isHeadWrite);
    await commitStep(saver, holding);
    spoil(proxy, fault, isHeadWrite);
    expect(await saver.putWrites([{ fence: holding.fence, writes: [taskWrites(holding, "t")] }])).toEqual([
      { ok: true },
    ]);
    spoil(proxy, fault, isHeadWrite);
    const adopted = await saver.updateRun(spec.runId, adopt(await requireRun(direct, spec.runId), "coordinator-2"));
    expect(adopted.state.revision).toBe(3);
    spoil(proxy, fault, isHeadWrite);
    await commitFinalStep(saver, holding);
    const read = await requireRun(direct, spec.runId);
    expect([read.state.status, read.state.revision, read.headSeq]).toEqual(["succeeded", 4, 2]);
    const listed = await direct.list({ threadId: spec.threadId, limit: 10 });
    expect(listed.map(({ checkpoint, writes }) => [checkpoint.seq, writes.length])).toEqual([
      [2, 0],
      [1, 1],
    ]);
  },
);

test.each<Fault>(["lose", "cut", "refuse"])(
  "P12: an admission survives the fault '%s' on any of its requests",
  async (fault) => {
    await using stage = await behindProxy();
    const { proxy, saver, direct } = stage;
    for (let at = 0; at < 4; at++) {
      const spec = newSpec();
      let seen = 0;
      proxy.fault = () => (seen++ === at ? fault : undefined);
      const { record } = await saver.admit({ spec, coordinator: "c", whenBusy: "reject" });
      proxy.fault = () => undefined;
      expect(await direct.getRun(spec.runId)).toEqual(record);
      expect(record.ticket).toBe(1);
      const live = await direct.listRuns({ statuses: ["queued"], limit: 100 });
      expect(live.map(({ spec: { runId } }) => runId)).toContain(spec.runId);
    }
  },
);

const s3Error = (status: number, code: string, more = "") => ({
  status,
  body: `<Error><Code>${code}</Code>${more}</Error>`,
});
const emptyOk = { status: 200, body: "" };

test.each([s3Error(400, "RequestTimeout"), s3Error(400, "ExpiredToken"), s3Error(307, "TemporaryRedirect"), emptyOk])(
  "stores a commit after a proxy responds once with $status $body",
  async (answer) => {
    await using stage = await behindProxy();
    const holding = await admitAndClaim(stage.saver);
    spoil(stage.proxy, answer, isHeadWrite);
    await commitStep(stage.saver, holding);
    expect((await stage.direct.head(holding.threadId))?.seq).toBe(1);
  },
);

test.each([{ status: 404, body: "404 page not found" }, emptyOk])(
  "does not mistake a proxy's own $status for a missing thread or an empty run list",
  async (answer) => {
    await using stage = await behindProxy();
    const { proxy, saver, direct } = stage;
    const holding = await admitAndClaim(direct);
    await commitStep(direct, holding);
    spoil(proxy, answer, () => true);
    expect((await saver.head(holding.threadId))?.seq).toBe(1);
    spoil(proxy, answer, () => true);
    expect(await saver.listRuns({ statuses: ["running"], limit: 10 })).toHaveLength(1);
  },
);

test("errors omit the request details that a response echoes", async () => {
  await using stage = await behindProxy();
  const repeated = "<CanonicalRequest>x-amz-security-token:the-secret</CanonicalRequest>";
  spoil(stage.proxy, s3Error(403, "SignatureDoesNotMatch", repeated), () => true);
  const error = await stage.saver.head("thread").catch((thrown: unknown) => thrown);
  expect(error).toMatchObject({ code: "PermissionDenied", cause: { name: "SignatureDoesNotMatch" } });
  expect(inspect(error, { depth: 10, showHidden: true })).not.toContain("the-secret");
});

test("setup() does not mistake a lost response for missing conditional write support", async () => {
  await using stage = await behindProxy();
  for (let at = 0; at < 4; at++) {
    let seen = 0;
    stage.proxy.fault = ({ conditional }) => (conditional && seen++ === at ? "lose" : undefined);
    await stage.saver.setup();
    expect(seen, "conditional writes sent").toBeGreaterThan(at);
  }
});

test("an admission fails with the server's error after a few attempts", async () => {
  await using stage = await behindProxy();
  const isRunWrite = ({ method, key }: ProxiedRequest) => method === "PUT" && key.includes("/runs/");
  spoil(stage.proxy, s3Error(503, "SlowDown"), isRunWrite, 100);
  await expect(admitAndClaim(stage.saver)).rejects.toThrow("SlowDown");
  expect(stage.proxy.requests.filter(isRunWrite)).toHaveLength(4);
});

test("P22: a stale owner's write is FencedOut even if its response is lost", async () => {
  await using stage = await behindProxy();
  const { proxy, saver, direct } = stage;
  const zombie = await admitAndClaim(saver);
  await commitStep(saver, zombie);
  const owner = await takeOverRun(direct, zombie);
  await commitStep(direct, owner);
  spoil(proxy, "lose", isHeadWrite);
  const [answer] = await saver.commit([nextCommit(zombie)]);
  expect(answer).toMatchObject({ ok: false, error: { code: "FencedOut" } });
  expect((await direct.head(owner.threadId))?.seq).toBe(2);
});

test("P7, P22: acknowledges a commit whose response was lost even if a new owner has built on it", async () => {
  await using stage = await behindProxy();
  const { proxy, saver, direct } = stage;
  const first = await admitAndClaim(saver);
  const commit = nextCommit(first);
  let arrived: () => void = () => {};
  const landed = new Promise<void>((resolve) => {
    arrived = resolve;
  });
  let goOn: () => void = () => {};
  const gate = new Promise<void>((resolve) => {
    goOn = resolve;
  });
  spoil(proxy, "lose", isHeadWrite);
  proxy.before = async ({ method, key }) => {
    // Holds the read that resolves the outcome until the new owner has committed.
    if (method === "GET" && key.includes("/heads/")) {
      arrived();
      await gate;
    }
  };
  const answer = saver.commit([commit]);
  await landed;
  const second = await takeOverRun(direct, first);
  expect(second.head.commitId).toBe(commit.commitId);
  await commitStep(direct, second);
  goOn();
  expect(await answer).toEqual([{ ok: true }]);
});

test("P22: reports a long outage as Unavailable, and accepts the same commit afterwards", async () => {
  await using stage = await behindProxy();
  const { proxy, saver, direct } = stage;
  const holding = await admitAndClaim(saver);
  const commit = nextCommit(holding);
  proxy.fault = () => "refuse";
  const [answer] = await saver.commit([commit]);
  expect(answer).toMatchObject({ ok: false, error: { code: "Unavailable" } });
  await expect(saver.getRun(holding.runId)).rejects.toMatchObject({ code: "Unavailable" });
  proxy.fault = () => undefined;
  expect(await saver.commit([commit])).toEqual([{ ok: true }]);
  expect((await direct.head(holding.threadId))?.commitId).toBe(commit.commitId);
});

test("P9: finds a finished run before and after its outcome moves from the head to the run object", async () => {
  await using stage = await behindProxy();
  const { proxy, saver, direct } = stage;
  const threadId = freshId("thread");
  const records: RunRecord[] = [];
  // Loses every third response to a run object write, including those that record outcomes.
  let count = 0;
  proxy.fault = ({ method, key }) =>
    method === "PUT" && key.includes("/runs/") && count++ % 3 === 1 ? "lose" : undefined;
  for (let run = 0; run < 12; run++) {
    const holding = await admitAndClaim(saver, { threadId });
    const values = { text: bytes("x".repeat(8_000)) };
    await commitStep(saver, holding, { values, finish: finishOf(holding) });
    records.push(await requireRun(direct, holding.runId));
  }
  proxy.fault = () => undefined;
  for (const record of records) {
    const read = await requireRun(direct, record.spec.runId);
    expect({ ...read, headSeq: 0 }).toEqual({ ...record, headSeq: 0 });
    expect(read.state.status).toBe("succeeded");
  }
  expect(await direct.listRuns({ threadId, limit: 100 })).toHaveLength(12);
});

let own: S3Server | undefined;
afterAll(() => own?.stop());

test("neither loses nor duplicates a step when the server is killed under load", async () => {
  own = await startS3();
  const place = await createBucket(own.url);
  await using saver = new S3Saver({ ...place.options(), prefix: "killed" });
  await saver.setup();
  const threads = await Promise.all(Array.from({ length: 6 }, () => admitAndClaim(saver)));
  const done = new Map<string, number>();
  let stop = false;
  const write = async (holding: (typeof threads)[number]): Promise<void> => {
    while (!stop) {
      const commit = nextCommit(holding);
      // Retries the identical commit until it is acknowledged (P7).
      for (;;) {
        const [answer] = await saver.commit([commit]);
        if (answer?.ok) break;
        expect(answer?.error.code).toBe("Unavailable");
        if (stop) return;
      }
      holding.head = {
        commitId: commit.commitId,
        seq: commit.seq,
        checkpointId: commit.checkpoint!.checkpointId,
        runId: holding.runId,
      };
      holding.versions = commit.checkpoint!.versions;
      done.set(holding.threadId, commit.seq);
    }
  };
  const writers = threads.map(write);
  const atLeast = async (steps: number) => {
    await until(async () => threads.every(({ threadId }) => (done.get(threadId) ?? 0) >= steps), {
      what: `${steps} steps`,
      timeoutMs: 60_000,
    });
  };
  for (let round = 1; round <= 3; round++) {
    const before = Math.max(0, ...done.values());
    await atLeast(before + 3);
    await own.kill();
    await own.start();
  }
  await atLeast(Math.max(...done.values()) + 3);
  stop = true;
  await Promise.all(writers);
  await using reader = new S3Saver({ ...place.options(), prefix: "killed" });
  for (const { threadId } of threads) {
    const head = await reader.head(threadId);
    expect(head!.seq).toBeGreaterThanOrEqual(done.get(threadId)!);
    const all = await reader.list({ threadId, limit: 1_000 });
    expect(all.map(({ checkpoint }) => checkpoint.seq)).toEqual(
      Array.from({ length: head!.seq }, (_, index) => head!.seq - index),
    );
  }
}, 180_000);
