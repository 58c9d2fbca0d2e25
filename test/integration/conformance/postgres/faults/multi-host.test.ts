// Connections that reach a standby, an unresponsive host or a different store, and their cleanup.
import { once } from "node:events";
import { type AddressInfo, createServer, Socket } from "node:net";
import postgres from "postgres";
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";
import { parseHosts } from "../../../../../adapters/postgres/connection/url.ts";
import { PostgresSaver } from "../../../../../adapters/postgres/mod.ts";
import { systemPorts } from "../../../../../src/ports.ts";
import { admitRun, newSpec } from "../../../../../src/testing/conformance/fixtures.ts";
import { until } from "../../../../support/wait.ts";
import { PostgresFixture, PostgresProxy, RestartableServer, type Standby } from "../fixture.ts";

const hostOf = (url: string) => new URL(url).host;
const withHosts = (url: string, ...hosts: string[]) => url.replace(hostOf(url), hosts.join());

/** Starts a TCP listener that is not a Postgres server. `dials` counts its connections. */
async function startFakeHost(onConnection: (socket: Socket) => void) {
  const sockets: Socket[] = [];
  const server = createServer((socket) => {
    sockets.push(socket.on("error", () => {}));
    onConnection(socket);
  }).listen(0, "127.0.0.1");
  onTestFinished(() => {
    server.close();
    for (const socket of sockets) socket.destroy();
  });
  await once(server, "listening");
  return { host: `127.0.0.1:${(server.address() as AddressInfo).port}`, dials: () => sockets.length };
}

describe("with a standby", () => {
  let primary: RestartableServer;
  let standby: Standby;
  let fixture: PostgresFixture;

  beforeAll(async () => {
    primary = await RestartableServer.start();
    fixture = await PostgresFixture.open(primary.url);
    await fixture.saver();
    standby = await primary.startStandby();
    const isStreaming = async () =>
      (await fixture.admin`SELECT FROM pg_stat_replication WHERE state = 'streaming'`).length > 0;
    await until(isStreaming, { what: "the standby to stream", timeoutMs: 30_000 });
  }, 60_000);

  afterAll(async () => {
    await standby?.[Symbol.asyncDispose]();
    await fixture?.admin.end();
    await primary?.[Symbol.asyncDispose]();
  });

  test.each(["", "?target_session_attrs=read-write", "?target_session_attrs=any&keepalives=1"])(
    "skips a standby that is listed first: %s",
    async (query) => {
      const url = withHosts(primary.url, hostOf(standby.url), hostOf(primary.url)) + query;
      await using saver = new PostgresSaver({ url, schema: fixture.schema });
      await admitRun(saver);
    },
  );

  test("rejects a standby, and reconnects once the address points to the primary", async () => {
    await using network = await PostgresProxy.to(primary.url);
    await using saver = new PostgresSaver({ url: network.url, schema: fixture.schema });
    await admitRun(saver);
    network.target = new URL(standby.url);
    network.cut();
    await expect(saver.identity()).rejects.toMatchObject({ code: "Unavailable", cause: { code: "READ_ONLY" } });
    network.target = new URL(primary.url);
    await admitRun(saver);
  });

  test("P7: an admission interrupted during synchronous replication waits for the standby again", async () => {
    await using saver = new PostgresSaver({ url: primary.url, schema: fixture.schema, statementTimeoutMs: 0 });
    await saver.identity();
    await primary.configure({}, { synchronous_standby_names: "absent" });
    await until(
      async () => (await fixture.admin`SHOW synchronous_standby_names`)[0]?.synchronous_standby_names !== "",
      {
        what: "the setting to take effect",
      },
    );
    await fixture.admin`CHECKPOINT`;
    let isSettled = false;
    const admitting = saver.admit({ spec: newSpec(), coordinator: null, whenBusy: "enqueue" }).finally(() => {
      isSettled = true;
    });
    const waiter = (other: number) =>
      until(
        async () => {
          const [row] = await fixture.admin`SELECT pid FROM pg_stat_activity
            WHERE wait_event = 'SyncRep' AND application_name = 'agentmatic' AND pid <> ${other}`;
          return isSettled ? -1 : (row?.pid ?? false);
        },
        { what: "a statement that waits for the standby" },
      );
    const pid = await waiter(0);
    await fixture.admin`SELECT pg_terminate_backend(${pid})`;
    await waiter(pid);
    expect(isSettled).toBe(false);
    await primary.configure({}, { synchronous_standby_names: "" });
    expect(await admitting).toMatchObject({ created: false });
  });
});

test("dials an unresponsive first host only once", async () => {
  await using fixture = await PostgresFixture.open();
  const silent = await startFakeHost(() => {});
  const saver = await fixture.saver({ url: withHosts(fixture.url, silent.host, hostOf(fixture.url)) });
  await Promise.all(Array.from({ length: 12 }, () => saver.members()));
  expect(silent.dials()).toBe(1);
});

test.each(["disable", "require"])(
  "dials a load balancer that drops connections once per attempt (sslmode=%s)",
  async (mode) => {
    const ending = await startFakeHost((socket) =>
      socket.once("data", () => socket.write("S", () => socket.destroy())),
    );
    await using saver = new PostgresSaver({ url: `postgres://me@${ending.host}/db?sslmode=${mode}` });
    await expect(saver.identity()).rejects.toMatchObject({ code: "Unavailable" });
    expect(ending.dials()).toBe(2);
  },
);

test("reports an immediate connect failure as Unavailable", async () => {
  // The kernel rejects the loopback broadcast address without sending a packet.
  await using saver = new PostgresSaver({ url: "postgres://me@127.255.255.255/db" });
  await expect(saver.identity()).rejects.toMatchObject({ code: "Unavailable" });
});

test("reports that the server does not support TLS", async () => {
  const plain = await startFakeHost((socket) => socket.once("data", () => socket.write("N")));
  await using saver = new PostgresSaver({ url: `postgres://me@${plain.host}/db?sslmode=require` });
  await expect(saver.identity()).rejects.toMatchObject({
    code: "FailedPrecondition",
    message: expect.stringContaining("sslmode"),
  });
});

test("makes fewer attempts when each one is slow", async () => {
  let skippedMs = 0;
  const slow = await startFakeHost((socket) => {
    skippedMs += 3_000;
    socket.destroy();
  });
  const clock = { ...systemPorts.clock, monotonicMs: () => systemPorts.clock.monotonicMs() + skippedMs };
  await using saver = new PostgresSaver({ url: `postgres://me@${slow.host}/db`, ports: { ...systemPorts, clock } });
  await expect(saver.members()).rejects.toMatchObject({ code: "Unavailable" });
  expect(slow.dials()).toBe(3);
});

test("a failed dial fails all calls that are waiting for a connection", async () => {
  const silent = await startFakeHost(() => {});
  const timers = { after: (ms: number, run: () => void) => systemPorts.timers.after(ms / 30, run) };
  await using saver = new PostgresSaver({
    url: `postgres://me@${silent.host}/db`,
    connections: 1,
    ports: { ...systemPorts, timers },
  });
  const calls = await Promise.allSettled(Array.from({ length: 20 }, () => saver.identity()));
  expect(calls).toMatchObject(calls.map(() => ({ reason: { code: "Unavailable" } })));
  expect(silent.dials()).toBeLessThan(10);
});

test("closes unresponsive connections, including the listener's", async () => {
  await using fixture = await PostgresFixture.open();
  await using network = await PostgresProxy.to(fixture.url);
  const connect = vi.spyOn(Socket.prototype, "connect");
  onTestFinished(() => connect.mockRestore());
  // A new listener announces itself through the pool. While that is in flight, a larger pool would give members() a fresh connection.
  const saver = await fixture.saver({ url: network.url, statementTimeoutMs: 200, connections: 1 });
  saver.releases?.listen(() => {});
  const port = Number(new URL(network.url).port);
  const open = () =>
    (connect.mock.contexts as Socket[]).filter((socket) => !socket.destroyed && socket.remotePort === port);
  const listens = async () =>
    (await fixture.admin`SELECT FROM pg_stat_activity WHERE query = ${`LISTEN "${fixture.schema}"`}`).length;
  await until(async () => (await listens()) > 0, { what: "the listener" });
  const before = open();
  expect(before).toHaveLength(2);
  network.silence();
  await saver.members();
  expect(before.map(({ destroyed }) => destroyed)).toEqual([true, true]);
  await until(() => open().length === 2, { what: "a new listener" });
  await saver.close();
  expect(open()).toEqual([]);
});

describe("a different store at the same address", () => {
  const storeReplaced = { code: "Unavailable", details: { reason: "store-replaced" } };

  test("is detected on a new connection", async () => {
    await using fixture = await PostgresFixture.open();
    const saver = await fixture.saver();
    await saver.members();
    await fixture.query("UPDATE $.meta SET store_id = store_id || 'x'");
    await fixture.admin`SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity
      WHERE application_name = 'agentmatic' AND datname = current_database()`;
    await expect(admitRun(saver)).rejects.toMatchObject(storeReplaced);
    expect(await fixture.query("SELECT FROM $.runs")).toEqual([]);
    await fixture.query("UPDATE $.meta SET store_id = left(store_id, -1)");
    await admitRun(saver);
  });

  test("is detected on existing connections after one loses a response", async () => {
    await using fixture = await PostgresFixture.open();
    await using network = await PostgresProxy.to(fixture.url);
    const saver = await fixture.saver({ url: network.url });
    await Promise.all([saver.members(), saver.members(), saver.members()]);
    await fixture.query("UPDATE $.meta SET store_id = 'another'");
    network.onResponse = () => {
      network.onResponse = () => true;
      return false;
    };
    await expect(saver.members()).rejects.toMatchObject(storeReplaced);
  });

  test.each(["own", "shared"])("gets no writes once identity() has detected it (%s pool)", async (pool) => {
    await using fixture = await PostgresFixture.open();
    const sql = postgres(fixture.url);
    onTestFinished(() => sql.end());
    const saver = await fixture.saver(pool === "own" ? {} : { sql, shareConnections: true });
    await saver.members();
    await fixture.query("UPDATE $.meta SET store_id = 'another'");
    await expect(saver.identity()).rejects.toMatchObject(storeReplaced);
    await expect(admitRun(saver)).rejects.toMatchObject(storeReplaced);
  });
});

test.each([
  ["postgres://me@[2001:db8::1]:6000,[::1],db:7000/x", {}, ["2001:db8::1 6000", "::1 6000", "db 7000"]],
  ["postgres://me:a%40b@db/x?y=:1", { PGPORT: "6000" }, ["db 6000"]],
  [undefined, { PGHOST: "::1,b" }, ["::1 5432", "b 5432"]],
])("parses the hosts of %s and %o", (url, env, expected) => {
  expect(parseHosts(url, env).map(({ host, port }) => `${host} ${port}`)).toEqual(expected);
});
