// Connections that reach a standby, an unresponsive host or a different store, and their cleanup.
import { once } from "node:events";
import { type AddressInfo, createServer, Socket } from "node:net";
import postgres from "postgres";
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";
import { parseHosts } from "../../../../adapters/postgres/connection/url.ts";
import { PostgresSaver } from "../../../../adapters/postgres/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { admitRun, newSpec } from "../../../../src/testing/conformance/fixtures.ts";
import { until } from "../../../support/wait.ts";
import { type Follower, Network, OwnServer, Stage } from "./fixture.ts";

const hostOf = (url: string) => new URL(url).host;
const withHosts = (url: string, ...hosts: string[]) => url.replace(hostOf(url), hosts.join());

/** Starts a TCP listener that is not a Postgres server. `dials` counts its connections. */
async function stranger(greet: (socket: Socket) => void) {
  const sockets: Socket[] = [];
  const server = createServer((socket) => {
    sockets.push(socket.on("error", () => {}));
    greet(socket);
  }).listen(0, "127.0.0.1");
  onTestFinished(() => {
    server.close();
    for (const socket of sockets) socket.destroy();
  });
  await once(server, "listening");
  return { host: `127.0.0.1:${(server.address() as AddressInfo).port}`, dials: () => sockets.length };
}

describe("with a standby", () => {
  let first: OwnServer;
  let second: Follower;
  let stage: Stage;

  beforeAll(async () => {
    first = await OwnServer.start();
    stage = await Stage.open(first.url);
    await stage.saver();
    second = await first.follower();
    const follows = async () =>
      (await stage.admin`SELECT FROM pg_stat_replication WHERE state = 'streaming'`).length > 0;
    await until(follows, { what: "the standby to stream", timeoutMs: 30_000 });
  }, 60_000);

  afterAll(async () => {
    await second?.[Symbol.asyncDispose]();
    await stage?.admin.end();
    await first?.[Symbol.asyncDispose]();
  });

  test.each(["", "?target_session_attrs=read-write", "?target_session_attrs=any&keepalives=1"])(
    "skips a standby that is listed first: %s",
    async (query) => {
      const url = withHosts(first.url, hostOf(second.url), hostOf(first.url)) + query;
      await using saver = new PostgresSaver({ url, schema: stage.schema });
      await admitRun(saver);
    },
  );

  test("rejects a standby, and reconnects once the address points to the primary", async () => {
    await using network = await Network.to(first.url);
    await using saver = new PostgresSaver({ url: network.url, schema: stage.schema });
    await admitRun(saver);
    network.target = new URL(second.url);
    network.cut();
    await expect(saver.identity()).rejects.toMatchObject({ code: "Unavailable", cause: { code: "READ_ONLY" } });
    network.target = new URL(first.url);
    await admitRun(saver);
  });

  test("P7: an admission interrupted during synchronous replication waits for the standby again", async () => {
    await using saver = new PostgresSaver({ url: first.url, schema: stage.schema, statementTimeoutMs: 0 });
    await saver.identity();
    await first.configure({}, { synchronous_standby_names: "absent" });
    await until(async () => (await stage.admin`SHOW synchronous_standby_names`)[0]?.synchronous_standby_names !== "", {
      what: "the setting to take effect",
    });
    await stage.admin`CHECKPOINT`;
    let isAnswered = false;
    const admitting = saver.admit({ spec: newSpec(), coordinator: null, whenBusy: "enqueue" }).finally(() => {
      isAnswered = true;
    });
    const waiter = (other: number) =>
      until(
        async () => {
          const [row] = await stage.admin`SELECT pid FROM pg_stat_activity
            WHERE wait_event = 'SyncRep' AND application_name = 'agentmatic' AND pid <> ${other}`;
          return isAnswered ? -1 : (row?.pid ?? false);
        },
        { what: "a statement that waits for the standby" },
      );
    const pid = await waiter(0);
    await stage.admin`SELECT pg_terminate_backend(${pid})`;
    await waiter(pid);
    expect(isAnswered).toBe(false);
    await first.configure({}, { synchronous_standby_names: "" });
    expect(await admitting).toMatchObject({ created: false });
  });
});

test("dials an unresponsive first host only once", async () => {
  await using stage = await Stage.open();
  const silent = await stranger(() => {});
  const saver = await stage.saver({ url: withHosts(stage.url, silent.host, hostOf(stage.url)) });
  await Promise.all(Array.from({ length: 12 }, () => saver.members()));
  expect(silent.dials()).toBe(1);
});

test.each(["disable", "require"])(
  "dials a load balancer that drops connections once per attempt (sslmode=%s)",
  async (mode) => {
    const ending = await stranger((socket) => socket.once("data", () => socket.write("S", () => socket.destroy())));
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
  const plain = await stranger((socket) => socket.once("data", () => socket.write("N")));
  await using saver = new PostgresSaver({ url: `postgres://me@${plain.host}/db?sslmode=require` });
  await expect(saver.identity()).rejects.toMatchObject({
    code: "FailedPrecondition",
    message: expect.stringContaining("sslmode"),
  });
});

test("makes fewer attempts when each one is slow", async () => {
  let skippedMs = 0;
  const slow = await stranger((socket) => {
    skippedMs += 3_000;
    socket.destroy();
  });
  const clock = { ...systemPorts.clock, monotonicMs: () => systemPorts.clock.monotonicMs() + skippedMs };
  await using saver = new PostgresSaver({ url: `postgres://me@${slow.host}/db`, ports: { ...systemPorts, clock } });
  await expect(saver.members()).rejects.toMatchObject({ code: "Unavailable" });
  expect(slow.dials()).toBe(3);
});

test("a failed dial fails all calls that are waiting for a connection", async () => {
  const silent = await stranger(() => {});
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
  await using stage = await Stage.open();
  await using network = await Network.to(stage.url);
  const connect = vi.spyOn(Socket.prototype, "connect");
  onTestFinished(() => connect.mockRestore());
  const saver = await stage.saver({ url: network.url, statementTimeoutMs: 200 });
  saver.releases?.listen(() => {});
  const port = Number(new URL(network.url).port);
  const open = () => (connect.mock.contexts as Socket[]).filter((one) => !one.destroyed && one.remotePort === port);
  const listens = async () =>
    (await stage.admin`SELECT FROM pg_stat_activity WHERE query = ${`LISTEN "${stage.schema}"`}`).length;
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
  const astray = { code: "Unavailable", details: { reason: "store-replaced" } };

  test("is detected on a new connection", async () => {
    await using stage = await Stage.open();
    const saver = await stage.saver();
    await saver.members();
    await stage.rows("UPDATE $.meta SET store_id = store_id || 'x'");
    await stage.admin`SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity
      WHERE application_name = 'agentmatic' AND datname = current_database()`;
    await expect(admitRun(saver)).rejects.toMatchObject(astray);
    expect(await stage.rows("SELECT FROM $.runs")).toEqual([]);
    await stage.rows("UPDATE $.meta SET store_id = left(store_id, -1)");
    await admitRun(saver);
  });

  test("is detected on existing connections after one loses a response", async () => {
    await using stage = await Stage.open();
    await using network = await Network.to(stage.url);
    const saver = await stage.saver({ url: network.url });
    await Promise.all([saver.members(), saver.members(), saver.members()]);
    await stage.rows("UPDATE $.meta SET store_id = 'another'");
    network.onAnswer = () => {
      network.onAnswer = () => true;
      return false;
    };
    await expect(saver.members()).rejects.toMatchObject(astray);
  });

  test.each(["own", "shared"])("gets no writes once identity() has detected it (%s pool)", async (whose) => {
    await using stage = await Stage.open();
    const sql = postgres(stage.url);
    onTestFinished(() => sql.end());
    const saver = await stage.saver(whose === "own" ? {} : { sql, shareConnections: true });
    await saver.members();
    await stage.rows("UPDATE $.meta SET store_id = 'another'");
    await expect(saver.identity()).rejects.toMatchObject(astray);
    await expect(admitRun(saver)).rejects.toMatchObject(astray);
  });
});

test.each([
  ["postgres://me@[2001:db8::1]:6000,[::1],db:7000/x", {}, ["2001:db8::1 6000", "::1 6000", "db 7000"]],
  ["postgres://me:a%40b@db/x?y=:1", { PGPORT: "6000" }, ["db 6000"]],
  [undefined, { PGHOST: "::1,b" }, ["::1 5432", "b 5432"]],
])("parses the hosts of %s and %o", (url, env, places) => {
  expect(parseHosts(url, env).map(({ host, port }) => `${host} ${port}`)).toEqual(places);
});
