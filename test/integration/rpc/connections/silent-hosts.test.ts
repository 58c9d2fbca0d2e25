/** Vitest fails the run on any unhandled error, so these tests also show that no network event ends the process. */
import { once } from "node:events";
import { createServer, type Http2Session } from "node:http2";
import { type AddressInfo, connect, createServer as createTcpServer, type Socket } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { Code } from "@connectrpc/connect";
import { expect, onTestFinished, test, vi } from "vitest";
import { subscribeToLiveness } from "../../../../adapters/cluster/transport/event-loop-liveness-client.ts";
import { SessionPool } from "../../../../adapters/host/network/http2-session-pool.ts";
import type { WorkerInfo } from "../../../../src/run/worker-protocol-types.ts";
import { collect } from "../../../support/collect.ts";
import { replayable } from "../../../support/seed.ts";

/** A server that can fall silent, and a pool whose timeouts are short enough to overlap. */
async function startHost() {
  const server = createServer((_request, response) => void response.end("ok"));
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  const { port } = server.address() as AddressInfo;
  const host = { isSilent: false, sockets: new Set<Socket>(), sessions: new Set<Http2Session>() };
  server.on("session", (session) => {
    host.sessions.add(session.on("error", () => {}).once("close", () => host.sessions.delete(session)));
  });
  const createConnection = () => {
    // A lookup that never finishes leaves the socket connecting, as a dropped SYN would.
    const socket = host.isSilent ? connect({ host: "silent", port, lookup() {} }) : connect(port, "127.0.0.1");
    const timer = setTimeout(() => socket.connecting && socket.destroy(new Error("connect timeout")), 20);
    host.sockets.add(socket);
    return socket.once("close", () => {
      clearTimeout(timer);
      host.sockets.delete(socket);
    });
  };
  const pool = new SessionPool(`http://127.0.0.1:${port}`, {
    pingIntervalMs: 5,
    pingTimeoutMs: 15,
    session: { createConnection },
  });
  onTestFinished(() => {
    pool.abort();
    server.close();
  });
  const call = async () => {
    const stream = await pool.request("GET", "/", {});
    return (await stream.setEncoding("utf8").toArray()).join("");
  };
  return Object.assign(host, { pool, call });
}

test("every call settles and no connection is left behind, whatever the network does", () =>
  replayable(async (random) => {
    const host = await startHost();
    const calls: Promise<unknown>[] = [];
    const events = [
      () => (host.isSilent = !host.isSilent),
      () => host.sockets.forEach((socket) => void socket.destroy(new Error("reset"))),
      () => host.sessions.forEach((session) => void session.close()),
      () => host.sessions.forEach((session) => void session.destroy()),
      () => host.pool.abort(),
      () => host.pool.check(),
      // A blocked event loop makes several timeouts fire together.
      () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20),
    ];
    for (let step = 0; step < 200; step++) {
      if (random() < 0.3) events[Math.floor(random() * events.length)]!();
      else calls.push(host.call().catch(() => undefined));
      if (random() < 0.5) await sleep(random() * 8);
    }
    await Promise.all(calls);

    host.isSilent = false;
    await vi.waitFor(async () => expect(await host.call()).toBe("ok"), 20_000);
    host.pool.abort();
    await vi.waitFor(() => expect(host.sockets.size).toBe(0), 20_000);
  }));

test("concurrent calls to a silent host share one connection attempt", async () => {
  const host = await startHost();
  host.isSilent = true;
  const calls = Promise.allSettled([host.call(), host.call(), host.call()]);

  expect(host.sockets.size).toBe(1);
  expect((await calls).map(({ status }) => status)).toEqual(["rejected", "rejected", "rejected"]);
});

test("a stream outlasts GOAWAY while its host answers, and fails once the host is silent", async () => {
  const server = createServer().listen(0, "127.0.0.1");
  const sockets: Socket[] = [];
  const relay = createTcpServer((client) => {
    const upstream = connect((server.address() as AddressInfo).port, "127.0.0.1");
    for (const socket of [client, upstream]) sockets.push(socket.on("error", () => {}));
    client.pipe(upstream).pipe(client);
  }).listen(0, "127.0.0.1");
  await Promise.all([once(server, "listening"), once(relay, "listening")]);
  const url = `http://127.0.0.1:${(relay.address() as AddressInfo).port}`;
  const pool = new SessionPool(url, { pingIntervalMs: 5, pingTimeoutMs: 2_000, session: {} });
  onTestFinished(() => {
    pool.abort();
    for (const socket of sockets) socket.destroy();
    for (const each of [server, relay]) each.close();
  });
  const [[served], stream] = await Promise.all([once(server, "stream"), pool.request("GET", "/", {})]);
  served.on("error", () => {}).respond();
  served.session.close();

  // More checks than the ten that Node lets go unanswered.
  for (let checks = 0; checks < 12; checks++) await once(served.session, "remoteSettings");
  expect(stream.destroyed).toBe(false);
  for (const socket of sockets) socket.unpipe();

  expect(await once(stream, "error")).toMatchObject([{ code: Code.Unavailable }]);
});

test("the liveness reports just end if the client's certificate cannot be read", async () => {
  const worker = { workerId: "w", pulsePort: 1 } as WorkerInfo;
  const tls = { ca: "/missing/ca.pem" };

  expect(await collect(subscribeToLiveness("https://127.0.0.1:1", worker, new AbortController().signal, tls))).toEqual(
    [],
  );
});
