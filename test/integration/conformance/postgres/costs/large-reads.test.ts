// The statement timeout includes the transfer, so large reads get a longer one. Writes keep theirs (P19).
import { connect, createServer, type Socket } from "node:net";
import { Transform } from "node:stream";
import { expect, test } from "vitest";
import type { PostgresSaverOptions } from "../../../../../adapters/postgres/mod.ts";
import { type Saver, workflow } from "../../../../../src/mod.ts";
import { systemPorts } from "../../../../../src/ports.ts";
import { handOff } from "../../../../../src/run/lifecycle/state-transitions.ts";
import { buildRunSpec } from "../../../../../src/run/request/build-run-spec.ts";
import { clearContentCaches } from "../../../../../src/util/content-caches.ts";
import { errorWith } from "../../../../support/error-matchers.ts";
import { startPgBouncer } from "../../../../support/postgres/pgbouncer.ts";
import { until } from "../../../../support/wait.ts";
import { PostgresFixture } from "../fixture.ts";

const mebibyte = 1024 * 1024;
const timeoutMs = 1_000;

/** A proxy that pauses for `stallMs` once it has passed on a mebibyte of a response, as a slow link would. */
async function openSlowLink(target: string, stallMs: number) {
  const url = new URL(target);
  const [address, sockets] = [{ host: url.hostname, port: Number(url.port) }, [] as Socket[]];
  let sentBytes = 0;
  const server = createServer((client) => {
    const upstream = connect(address);
    let bytes = 0;
    client.on("data", () => {
      bytes = 0;
    });
    const link = new Transform({
      transform(chunk: Buffer, _encoding, done) {
        const stalls = bytes < mebibyte && bytes + chunk.length >= mebibyte;
        bytes += chunk.length;
        sentBytes += chunk.length;
        if (stalls) setTimeout(done, stallMs, null, chunk).unref();
        else done(null, chunk);
      },
    });
    client.pipe(upstream).pipe(link).pipe(client);
    for (const socket of [client, upstream])
      socket.on("error", () => {}).on("close", () => [client.destroy(), upstream.destroy()]);
    sockets.push(client);
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  url.host = `127.0.0.1:${(server.address() as { port: number }).port}`;
  const close = () => {
    for (const socket of sockets) socket.destroy();
    server.close();
  };
  return { url: url.href, sentBytes: () => sentBytes, [Symbol.dispose]: close };
}

/** Stores a paused workflow whose tasks have each returned a mebibyte. */
async function storeResults(checkpointer: Saver, count: number): Promise<void> {
  const scan = workflow({ name: "scan", checkpointer }, async (_: unknown, ctx) => {
    for (let page = 0; page < count; page++) await ctx.task("download", () => "x".repeat(mebibyte));
    ctx.interrupt("go on?");
  });
  await scan.invoke({}, { threadId: "t", runId: "r" });
}

const countLarge = (writes: readonly { readonly data: Uint8Array }[] = []) =>
  writes.filter(({ data }) => data.length > mebibyte).length;

test.concurrent.each(["directly", "through PgBouncer"])(
  "reads that outlast both timeouts succeed %s",
  async (route) => {
    await using fixture = await PostgresFixture.open();
    await storeResults(await fixture.saver({ statementTimeoutMs: 60_000 }), 16);
    const database = new URL(fixture.url).pathname.slice(1);
    for (const setting of ["statement_timeout", "idle_in_transaction_session_timeout"])
      await fixture.query(`ALTER DATABASE "${database}" SET ${setting} = ${timeoutMs}`);
    await using pooler = route === "directly" ? undefined : await startPgBouncer(fixture.url);
    using link = await openSlowLink(pooler?.url ?? fixture.url, 2.5 * timeoutMs);
    const options: PostgresSaverOptions = pooler ? { pooler: true } : { statementTimeoutMs: timeoutMs };
    const saver = await fixture.saver({ url: link.url, connections: 1, ...options });

    expect(countLarge((await saver.get("t", ""))?.writes)).toBe(16);
    expect(countLarge((await saver.commits({ threadId: "t", afterSeq: 0, limit: 1 }))[0]?.writes)).toBe(16);

    // The same connection has its short timeout again.
    await fixture.lockHead("t");
    await expect(saver.deleteThread("t")).rejects.toEqual(errorWith("DeadlineExceeded"));
  },
);

test.concurrent("the writes that return a run get its large input from a large read", async () => {
  await using fixture = await PostgresFixture.open();
  const [ids, input] = [{ runId: "r", threadId: "t" }, new Uint8Array(8 * mebibyte).fill(7)];
  const spec = buildRunSpec(
    { ...ids, kind: "input", graph: { name: "scan", version: "1" }, maxSteps: 10, input },
    systemPorts,
  );
  const admission = { spec, coordinator: null, whenBusy: "reject" } as const;
  await (await fixture.saver({ statementTimeoutMs: 60_000 })).admit(admission);
  using link = await openSlowLink(fixture.url, 2.5 * timeoutMs);
  const saver = await fixture.saver({ url: link.url, statementTimeoutMs: timeoutMs });

  const claimed = (await saver.claim({ ...ids, attempt: 1, owner: "worker", nonce: "n" })).record;
  const updated = await saver.updateRun("r", handOff(claimed, "coordinator", "lost", 0));
  // A repeated admission is recognized by its hash, so it need not send the input again.
  const repeated = (await saver.admit({ ...admission, spec: { ...spec, input: input.slice(0, 1) } })).record;

  expect(
    [claimed, updated, repeated].map(({ spec, state }) => [Buffer.compare(spec.input, input), state]),
  ).toMatchObject([
    [0, { status: "running", attempt: 1, lease: 1 }],
    [0, { status: "queued", attempt: 2 }],
    [0, { status: "queued", attempt: 2 }],
  ]);
});

test.concurrent.each([0.5, 2])(
  "an input of %d MiB crosses the link once, and is not taken for that of a later run",
  async (size) => {
    await using fixture = await PostgresFixture.open();
    const writer = await fixture.saver({ statementTimeoutMs: 60_000 });
    using link = await openSlowLink(fixture.url, 0);
    const reader = await fixture.saver({ url: link.url, statementTimeoutMs: 60_000 });
    for (const byte of [1, 2]) {
      const input = new Uint8Array(size * mebibyte).fill(byte);
      const fields = { runId: "r", threadId: "t", graph: { name: "scan", version: "1" }, maxSteps: 10, input };
      await writer.admit({
        spec: buildRunSpec({ ...fields, kind: "input" }, systemPorts),
        coordinator: null,
        whenBusy: "reject",
      });
      const records = await Promise.all([reader.getRun("r"), reader.getRun("r")]);
      records.push(...(await reader.listRuns({ limit: 10 })), ...(await reader.listRuns({ threadId: "t", limit: 10 })));
      const claimed = (
        await reader.claim({ runId: "r", threadId: "t", attempt: 1, owner: "worker", nonce: `n${byte}` })
      ).record;
      records.push(
        await reader.updateRun("r", { ...claimed.state, revision: claimed.state.revision + 1, status: "cancelled" }),
        claimed,
      );
      expect(records.map((record) => Buffer.compare(record!.spec.input, input))).toEqual([0, 0, 0, 0, 0, 0]);
      await writer.deleteThread("t");
    }
    // Two inputs, as hex.
    expect(link.sentBytes()).toBeLessThan(4.5 * size * mebibyte);
  },
);

test("an erasure empties the cache of large inputs", async () => {
  await using fixture = await PostgresFixture.open();
  using link = await openSlowLink(fixture.url, 0);
  const saver = await fixture.saver({ url: link.url, statementTimeoutMs: 60_000 });
  const input = new Uint8Array(mebibyte / 4);
  const fields = { runId: "r", threadId: "t", graph: { name: "scan", version: "1" }, maxSteps: 10, input };
  const spec = buildRunSpec({ ...fields, kind: "input" }, systemPorts);
  await saver.admit({ spec, coordinator: null, whenBusy: "reject" });
  await saver.getRun("r");
  expect(link.sentBytes()).toBeLessThan(input.length);
  clearContentCaches();
  await saver.getRun("r");
  expect(link.sentBytes()).toBeGreaterThan(input.length);
});

test.concurrent("a large read that times out names its run and the fix, and delays no other statement", async () => {
  await using fixture = await PostgresFixture.open();
  await storeResults(await fixture.saver({ statementTimeoutMs: 60_000 }), 1);
  using link = await openSlowLink(fixture.url, 600_000);
  const logged: unknown[] = [];
  const ports = { ...systemPorts, logger: { log: (...entry: unknown[]) => void logged.push(entry) } };
  const saver = await fixture.saver({ url: link.url, connections: 1, statementTimeoutMs: timeoutMs, ports });

  const failure = saver.get("t", "").catch((thrown: unknown) => thrown);
  const isReading = `SELECT FROM pg_stat_activity WHERE datname = current_database() AND (state = 'idle in transaction' OR wait_event = 'ClientWrite')`;
  await until(async () => (await fixture.query(isReading)).length > 0, { what: "the large read" });
  expect(await Promise.race([saver.head("t"), failure])).toMatchObject({ runId: "r" });

  expect(await failure).toMatchObject({ code: "DeadlineExceeded", details: { reason: "large-read" } });
  expect(logged).toEqual([
    ["warn", expect.stringContaining("statementTimeoutMs"), { runId: "r", bytes: expect.any(Number) }],
  ]);
});
