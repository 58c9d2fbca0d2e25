import { once } from "node:events";
import { connect as connectHttp2 } from "node:http2";
import { connect, Server, type Socket } from "node:net";
import { afterEach, describe, expect, it, vi } from "vitest";
import { createDialer } from "../../../../adapters/cluster/transport/worker-dialer.ts";
import { formatAddress, isLoopback, parseAddress } from "../../../../adapters/host/network/address.ts";
import { type Listener, type ListenOptions, listen } from "../../../../adapters/host/server/rpc-server.ts";
import { silentLogger } from "../../../../src/ports.ts";
import { AsyncQueue } from "../../../../src/run/events/async-queue.ts";
import type { ToWorker } from "../../../../src/run/worker-protocol-types.ts";
import { workerRoutes } from "../../../../src/server/rpc/worker/routes.ts";
import { until } from "../../../support/wait.ts";
import { EchoEndpoint, toJson } from "../echo-worker.ts";
import { collectFrames, decodeFinalValues, newRun } from "../worker-protocol-cases.ts";

const cleanups: (() => Promise<unknown> | unknown)[] = [];
const neverAborted = new AbortController().signal;

afterEach(async () => {
  for (const close of cleanups.splice(0).reverse()) await close();
});

async function start(options: Partial<ListenOptions> = {}, endpoint = new EchoEndpoint()) {
  const listener = await listen({
    address: { host: "127.0.0.1", port: 0 },
    routes: workerRoutes(endpoint, { toJson }),
    logger: silentLogger,
    ...options,
  });
  cleanups.push(() => listener.close());
  return { listener, endpoint, address: formatAddress(listener.address) };
}

function dial(address: string) {
  const client = createDialer({ transport: "grpc" }).dial(address);
  cleanups.push(() => client.close());
  return client;
}

/** Opens a TCP connection and records what it receives. */
function openRawConnection(listener: Listener): { socket: Socket; received: () => string; closed: Promise<unknown> } {
  let text = "";
  const socket = connect(listener.address.port, "127.0.0.1");
  socket.on("data", (chunk) => {
    text += chunk.toString("latin1");
  });
  socket.on("error", () => {});
  cleanups.push(() => socket.destroy());
  return { socket, received: () => text, closed: once(socket, "close") };
}

describe("one port for HTTP/1.1 and HTTP/2", () => {
  it.each([
    ["sends nothing", ""],
    ["sends a partial preface", "PR"],
  ])("disconnects a client that %s", async (_name, text) => {
    const { listener } = await start({ firstBytesMs: 50 });
    const { socket, closed, received } = openRawConnection(listener);
    socket.write(text);
    await closed;
    expect(received()).toBe("");
  });

  it("accepts a preface or request that arrives byte by byte", async () => {
    const { listener } = await start();
    for (const [text, response] of [
      ["PROPFIND / HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n", /^HTTP\/1\.1 404/],
      ["POST / HTTP/1.1\r\nhost: localhost\r\ncontent-length: 0\r\nconnection: close\r\n\r\n", /^HTTP\/1\.1 404/],
    ] as const) {
      const { socket, closed, received } = openRawConnection(listener);
      socket.setNoDelay(true);
      for (const char of text.slice(0, 6)) {
        socket.write(char);
        await new Promise((resolve) => setTimeout(resolve));
      }
      socket.write(text.slice(6));
      await closed;
      expect(received()).toMatch(response);
    }
    // The server's first HTTP/2 frame is SETTINGS, type 4 (RFC 9113, 6.5).
    const { socket, received } = openRawConnection(listener);
    for (const char of "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n") socket.write(char);
    socket.write(Buffer.from([0, 0, 0, 4, 0, 0, 0, 0, 0]));
    await until(() => received().length >= 9, { what: "settings" });
    expect(received().charCodeAt(3)).toBe(4);
  });

  it("responds 400 to any other protocol and closes the connection", async () => {
    const { listener } = await start();
    const { socket, closed, received } = openRawConnection(listener);
    socket.write("\x16\x03\x01 no TLS here\r\n\r\n");
    await closed;
    expect(received()).toMatch(/^HTTP\/1\.1 400/);
  });

  it("sends other paths to the fallback in both HTTP versions, or responds 404", async () => {
    const plain = await start();
    const app = await start({ fallback: (request) => new Response(`hello ${new URL(request.url).pathname}`) });
    expect((await fetch(`http://${plain.address}/x`)).status).toBe(404);
    expect(await (await fetch(`http://${app.address}/x`)).text()).toBe("hello /x");
    const session = connectHttp2(`http://${app.address}`);
    cleanups.push(() => session.destroy());
    const stream = session.request({ ":path": "/y" });
    let text = "";
    for await (const chunk of stream) text += chunk;
    expect(text).toBe("hello /y");
  });

  it("rejects an invalid host in both HTTP versions", async () => {
    const { listener, address } = await start();
    const path = "/grpc.health.v1.Health/Check";
    const { socket, received } = openRawConnection(listener);
    socket.write(`POST ${path} HTTP/1.1\r\nhost: [\r\ncontent-type: application/json\r\ncontent-length: 2\r\n\r\n{}`);
    await until(() => received().startsWith("HTTP/1.1 400 "), { what: "a 400 response" });
    const session = connectHttp2(`http://${address}`);
    cleanups.push(() => session.destroy());
    const call = { ":method": "POST", ":path": path, ":authority": "[", "content-type": "application/grpc" };
    const [headers] = await once(session.request(call).end(), "response");
    expect(headers[":status"]).toBe(400);
  });

  it("rejects headers over 16 KiB", async () => {
    const { address } = await start();
    expect((await fetch(`http://${address}/x`, { headers: { "x-long": "a".repeat(20_000) } })).status).toBe(431);
  });

  it("enforces the message size limit over HTTP/1.1", async () => {
    const { address } = await start({ readMaxBytes: 1000 });
    const response = await fetch(`http://${address}/agentmatic.v1.WorkerService/Execute`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ newRun: { graph: "echo", input: { text: "x".repeat(2000) } } }),
    });
    expect(await response.json()).toMatchObject({ code: "resource_exhausted" });
  });

  it.each([
    { connectionsMax: 2, callerShare: 1 },
    { clientConnectionsMax: 2 },
    { connectionsMax: 2, clientConnectionsMax: 2 },
  ])("closes a third connection with the limits %o", async (limits) => {
    const { listener } = await start(limits);
    const first = [openRawConnection(listener), openRawConnection(listener)];
    await Promise.all(first.map(({ socket }) => once(socket, "connect")));
    await openRawConnection(listener).closed;
    for (const { socket } of first) expect(socket.closed).toBe(false);
  });

  it("by default, serves 250 tabs with three connections each from one address", async () => {
    const { listener } = await start();
    for (let count = 0; count < 750; count++) {
      const { socket, received, closed } = openRawConnection(listener);
      socket.write("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n");
      await Promise.race([once(socket, "data"), closed]);
      expect(received()).toMatch(/^HTTP\/1.1 .*connection: keep-alive/is);
    }
  });

  it("closes only the HTTP/2 connection that does not acknowledge pings", async () => {
    const { listener, endpoint, address } = await start({ keepaliveMs: 100 });
    const client = dial(address);
    const link = client.link(new AsyncQueue<ToWorker>(1), neverAborted)[Symbol.asyncIterator]();
    void link.next().catch(() => {});
    const { socket, closed } = openRawConnection(listener);
    socket.write("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
    socket.write(Buffer.from([0, 0, 0, 4, 0, 0, 0, 0, 0]));
    await closed;
    // The connection that acknowledges pings stays open.
    expect(endpoint.links).toBe(1);
    expect((await client.describe()).draining).toBe(false);
  });

  it("reports an address that is in use", async () => {
    const { listener } = await start();
    const { port } = listener.address;
    await expect(start({ address: listener.address })).rejects.toMatchObject({
      code: "FailedPrecondition",
      message: expect.stringContaining(`127.0.0.1:${port}`),
      cause: { code: "EADDRINUSE" },
    });
  });

  it("reports an address that is not local", async () => {
    const bind = Server.prototype.listen;
    using _listen = vi.spyOn(Server.prototype, "listen").mockImplementation(function (this: Server, ...args) {
      if (JSON.stringify(args).includes("127.0.0.1")) return bind.apply(this, args);
      process.nextTick(() => this.emit("error", Object.assign(new Error("bind"), { code: "EADDRNOTAVAIL" })));
      return this;
    });
    await expect(start({ address: { host: "203.0.113.1", port: 0 } })).rejects.toMatchObject({
      message: expect.stringContaining("203.0.113.1:0"),
      cause: { code: "EADDRNOTAVAIL" },
    });
  });
});

describe("close", () => {
  it("resolves once the in-flight call completes, and accepts no new ones", async () => {
    const { listener, endpoint, address } = await start();
    const client = dial(address);
    const call = collectFrames(client.execute(newRun({ waitMs: 300, text: "to the end" }), neverAborted));
    await until(() => endpoint.seen.length === 1, { what: "the call to arrive" });
    // Waiting for the whole grace period would exceed the test timeout.
    await listener.close({ graceMs: 600_000 });
    expect(decodeFinalValues((await call).at(-1))).toMatchObject({ text: "to the end" });
    await expect(client.describe()).rejects.toMatchObject({ code: "Unavailable" });
  });

  it("ends an open link after the grace period", async () => {
    const { listener, endpoint, address } = await start();
    const link = dial(address).link(new AsyncQueue<ToWorker>(1), neverAborted)[Symbol.asyncIterator]();
    const next = link.next();
    next.catch(() => {});
    await until(() => endpoint.links === 1, { what: "the link" });
    await listener.close({ graceMs: 100 });
    const ended = await next.catch((thrown) => thrown);
    expect("done" in ended ? ended.done : ended.code).toBeOneOf([true, "Unavailable"]);
    expect(endpoint.links).toBe(0);
  });

  it("closes silent, idle and HTTP/1.1 connections", async () => {
    const { listener, address } = await start();
    const silent = openRawConnection(listener);
    await once(silent.socket, "connect");
    await (await fetch(`http://${address}/x`)).text();
    const client = dial(address);
    await client.describe();
    await listener.close();
    await silent.closed;
  });
});

describe("addresses", () => {
  it.each([
    ["0.0.0.0:9090", { host: "0.0.0.0", port: 9090 }],
    [":0", { host: "0.0.0.0", port: 0 }],
    ["worker-1.default.svc:65535", { host: "worker-1.default.svc", port: 65_535 }],
    ["[::1]:80", { host: "::1", port: 80 }],
  ])("%s", (text, address) => {
    expect(parseAddress("listen", text)).toEqual(address);
    if (!text.startsWith(":")) expect(formatAddress(address)).toBe(text);
  });

  it.each(["9090", "host", "host:", "host:65536", "::1:80", "http://host:80", "a b:1", ""])("rejects %j", (text) => {
    expect(() => parseAddress("listen", text)).toThrow(expect.objectContaining({ code: "InvalidArgument" }));
  });

  it("recognizes loopback hosts", () => {
    expect(["127.0.0.1", "127.9.9.9", "::1", "localhost"].every(isLoopback)).toBe(true);
    expect(["0.0.0.0", "::", "10.0.0.1", "localhost.evil.example", "1127.0.0.1"].some(isLoopback)).toBe(false);
  });
});
