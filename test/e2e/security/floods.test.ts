/**
 * Floods a worker's RPC and metrics ports while checking that a well-behaved client is still served. The attacker
 * connects from a second loopback address, which Linux provides.
 */

import { type ClientHttp2Stream, connect as connectHttp2 } from "node:http2";
import { Duplex } from "node:stream";
import { connect as connectTls } from "node:tls";
import { promisify } from "node:util";
import { gzip } from "node:zlib";
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from "vitest";
import { certificate } from "../../support/network/tls.ts";
import { runtimes } from "../../support/runtimes.ts";
import { chooseSeed, isLong, sampled } from "../../support/seed.ts";
import { until } from "../../support/wait.ts";
import { Attacker, executePath, openStreamFrame } from "./attacker.ts";
import { flags, frame, header, postHeaders, preface, setting, types, uint32 } from "./http2-frames.ts";
import { limits, startWorker, type Worker } from "./start-worker.ts";
import { WellBehavedClient } from "./well-behaved-client.ts";

const megabyte = 1024 * 1024;
/** Without limits, the heavier floods would each use gigabytes. */
const maxMemoryGrowthBytes = 500 * megabyte;
const node = runtimes()[0]!;

let worker: Worker;
let client: WellBehavedClient;
let attacker: Attacker;

function useWorkerUnderAttack(start: () => Promise<Worker>) {
  beforeAll(async () => {
    worker = await start();
  });
  afterAll(() => worker.child.kill());
  beforeEach(() => {
    client = new WellBehavedClient(worker);
    attacker = new Attacker(worker.address);
  });
  afterEach(async () => {
    await client.waitForResponses(3);
    await client.stop();
    attacker.close();
    console.info(formatRow(expect.getState().currentTestName, client));
    expect(client.failures).toEqual([]);
    expect(client.memoryGrowthBytes).toBeLessThan(maxMemoryGrowthBytes);
    expect(worker.child.exitStatus).toBeUndefined();
  });
}

/** Formats the measurements as a Markdown table row. */
function formatRow(name: string | undefined, { responses, slowestMs, memoryGrowthBytes }: WellBehavedClient): string {
  return `| ${name} | ${responses} | ${Math.ceil(slowestMs)} ms | ${Math.round(memoryGrowthBytes / megabyte)} MB |`;
}

async function waitUntilAllClosed(source = attacker): Promise<void> {
  await until(() => source.open === 0, { what: `the worker to close ${source.open} connections`, timeoutMs: 20_000 });
}

/** Writes `chunk` to each connection repeatedly until the worker has closed them all. */
async function drip(connections: ReturnType<Attacker["connections"]>, chunk: string | Uint8Array): Promise<void> {
  const timer = setInterval(() => {
    for (const { socket, closed } of connections) if (!closed) socket.write(chunk);
  }, 100);
  try {
    await waitUntilAllClosed();
  } finally {
    clearInterval(timer);
  }
}

const slowRequests: Readonly<Record<string, { first: string | Uint8Array; next: string | Uint8Array }>> = {
  "HTTP/1.1 headers": { first: "POST /x HTTP/1.1\r\nhost: localhost\r\n", next: "a: b\r\n" },
  "an HTTP/1.1 body": {
    first: `POST ${executePath} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\ncontent-length: 100000\r\n\r\n`,
    next: " ",
  },
  "HTTP/2 frames": {
    first: Buffer.concat([preface, frame(types.settings, flags.none, 0), Buffer.from([0, 0x40, 0, 1, 4, 0, 0, 0, 1])]),
    next: new Uint8Array(1),
  },
  "an HTTP/2 body": {
    first: Buffer.concat([preface, frame(types.settings, flags.none, 0), openStreamFrame(0)]),
    next: frame(types.data, flags.none, 1, new Uint8Array(1)),
  },
};

function testConnectionFloods() {
  it.each(sampled(Object.entries(slowRequests), 2))("%s sent byte by byte", async (_name, { first, next }) => {
    await drip(attacker.connections(40, first), next);
  });

  it.each([
    ["nothing", undefined],
    ["a preface", preface],
  ])("connections over the limit that send %s", async (_name, first) => {
    attacker.connections(limits.connectionsMax * 1.5, first);
    await until(() => attacker.closed >= limits.connectionsMax, {
      what: "connections over the client's quota to be closed",
    });
    await client.waitForResponses(3);
    await waitUntilAllClosed();
  });

  it("silent connections to the operations port", async () => {
    const other = new Attacker(worker.metrics);
    other.connections(150);
    await until(() => other.closed >= 100, { what: "connections over the client's quota to be closed" });
    await client.waitForResponses(3);
    other.close();
  });
}

describe("a worker on Node withstands", () => {
  useWorkerUnderAttack(() => startWorker(node));
  testConnectionFloods();

  it("endless CONTINUATION frames", async () => {
    const endless = (n: number) => frame(types.continuation, flags.none, 1, header(`x${n}`, "y".repeat(1_000)));
    for (const connection of Array.from({ length: 5 }, () => attacker.http2())) {
      connection.socket.write(frame(types.headers, flags.none, 1, postHeaders(executePath)));
      expect(await attacker.flood(connection, 20_000, endless)).toBeLessThan(20_000);
    }
    await waitUntilAllClosed();
  });

  it("oversized headers and HPACK bombs", async () => {
    const many = attacker.connections(20, "GET / HTTP/1.1\r\nhost: localhost\r\n");
    for (const connection of many)
      await attacker.flood(connection, 2_000, (n) => Buffer.from(`x${n}: ${"y".repeat(100)}\r\n`));
    // Each one-byte reference expands to the 3,900-byte header in the worker's dynamic table.
    const large = [header("x", "y".repeat(3_900), true), Buffer.alloc(12_000, 0x80 | 62)];
    for (const connection of Array.from({ length: 20 }, () => attacker.http2()))
      await attacker.flood(connection, 100, (n) => openStreamFrame(n, {}, ...large));
    await waitUntilAllClosed();
  });

  it("rapid stream resets", async () => {
    const cancel = (n: number) => frame(types.reset, flags.none, 2 * n + 1, uint32(8));
    for (const connection of Array.from({ length: 5 }, () => attacker.http2()))
      await attacker.flood(connection, 2_000, (n) => Buffer.concat([openStreamFrame(n), cancel(n)]));
    await waitUntilAllClosed();
  });

  it("thousands of abandoned streams", async () => {
    const all = Array.from({ length: 10 }, () => attacker.http2());
    for (const connection of all) await attacker.flood(connection, 400, (n) => openStreamFrame(n));
    await client.waitForResponses(3);
    await waitUntilAllClosed();
  });

  it("more streams than the per-connection limit", async () => {
    for (const connection of Array.from({ length: 3 }, () => attacker.http2()))
      await attacker.flood(connection, 5_000, (n) => openStreamFrame(n));
    await waitUntilAllClosed();
  });

  it.each([
    ["SETTINGS", frame(types.settings, flags.none, 0)],
    ["PING", frame(types.ping, flags.none, 0, new Uint8Array(8))],
    ["empty DATA", frame(types.data, flags.none, 1)],
  ])("a flood of %s", async (_name, floodFrame) => {
    const hundred = Buffer.concat(Array.from({ length: 100 }, () => floodFrame));
    for (const connection of Array.from({ length: 4 }, () => attacker.http2())) {
      connection.socket.write(openStreamFrame(0));
      await attacker.flood(connection, 1_000, () => hundred);
    }
    await waitUntilAllClosed();
  });

  const protocols = [
    ["Connect", "application/json", executePath, 500],
    ["gRPC", "application/grpc+json", executePath, 20],
    ["gRPC-web", "application/grpc-web+json", executePath, 20],
    ["streaming gRPC", "application/grpc+json", `${executePath}Stream`, 20],
  ] as const;
  it.each(sampled(protocols))("%s responses that are never read", async (_name, type, path, kilobytes) => {
    const request = envelopeFor(type, executeRequest(kilobytes));
    for (const connection of Array.from({ length: 2 }, () => attacker.http2(setting(4, 0)))) {
      await attacker.flood(connection, 8, (n) =>
        Buffer.concat([openStreamFrame(n, { type, path }), frame(types.data, flags.endStream, 2 * n + 1, request)]),
      );
    }
    await waitUntilAllClosed();
  });

  it("HTTP/1.1 responses that are never read", async () => {
    const body = executeRequest(100);
    const head = `POST ${executePath} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n`;
    const all = attacker.connections(6, `${head}content-length: ${body.length}\r\n\r\n${body}`.repeat(25));
    for (const { socket } of all) socket.pause();
    // A paused socket does not notice the close, so the test watches the worker's side.
    const open = () =>
      worker.clientPorts().filter((port) => all.some(({ socket }) => socket.localPort === port)).length;
    await until(() => open() >= all.length, { what: "the worker to accept the connections" });
    const what = "the worker to close the connections";
    await until(() => open() === 0, { what, timeoutMs: 40_000 });
  });

  it("large messages that never end", async () => {
    const statuses: unknown[] = [];
    // The streams that fit into the quota stay open for a minute, so only a long run waits for their end.
    const ended = Promise.all(
      Array.from({ length: 2 }, () => sendUnfinishedMessages(3, 5, (status) => statuses.push(status))),
    );
    await until(() => statuses.includes(429), {
      what: "a refused message",
      timeoutMs: 100_000,
    });
    if (isLong) await ended;
  });

  it("gzip bombs", async () => {
    // Compressing synchronously would block the well-behaved client past the worker's timeouts.
    const bomb = await promisify(gzip)(new Uint8Array(100 * megabyte));
    const headers = { "content-type": "application/proto", "content-encoding": "gzip" };
    const statuses = await sendCalls(40, headers, (stream) => stream.end(bomb));
    expect(new Set(statuses)).toEqual(new Set([429]));
  });

  it("a flood of pipelined metrics requests", async () => {
    const other = new Attacker(worker.metrics);
    other.connections(40, "GET /metrics HTTP/1.1\r\nhost: localhost\r\n\r\n".repeat(200));
    await client.waitForResponses(6);
    other.close();
  });
});

describe("a worker with TLS withstands", () => {
  // The well-behaved client's handshake queues behind hundreds of others, and counts against the same limit.
  useWorkerUnderAttack(() =>
    startWorker(node, { tls: certificate.worker, limits: { ...limits, firstBytesMs: 8_000 } }),
  );

  it("many abandoned handshakes", async () => {
    const hello = await clientHello();
    attacker.connections(limits.connectionsMax * 1.5, hello);
    attacker.connections(20, hello.subarray(0, 10));
    await until(() => attacker.closed >= limits.connectionsMax, {
      what: "connections over the client's quota to be closed",
    });
    await client.waitForResponses(3);
    await waitUntilAllClosed();
  });
});

const others = runtimes().slice(1);
const seed = chooseSeed();
const chosen = isLong ? others : others.filter((_, index) => index === seed % others.length);
if (!isLong) console.info(`Testing one other runtime, chosen by AGENTMATIC_TEST_SEED=${seed}`);

describe.each(chosen)("a worker on $name withstands", (runtime) => {
  useWorkerUnderAttack(() => startWorker(runtime));
  testConnectionFloods();
});

/** Builds an Execute request whose response has about this many kilobytes. */
function executeRequest(kilobytes: number): Buffer {
  return Buffer.from(
    JSON.stringify({ newRun: { graph: "echo", input: { text: "x".repeat(1_000), repeat: kilobytes } } }),
  );
}

/** gRPC prefixes each message with a flag byte and a four-byte length. */
function envelopeFor(type: string, message: Buffer): Buffer {
  return type.includes("grpc") ? Buffer.concat([new Uint8Array(1), uint32(message.length), message]) : message;
}

/** Captures the ClientHello of Node's TLS client. */
function clientHello(): Promise<Buffer> {
  return new Promise((resolve) => {
    const socket = new Duplex({ read() {}, write: (chunk: Buffer) => resolve(chunk) });
    connectTls({ socket }).on("error", () => {});
  });
}

/**
 * Makes concurrent calls on one HTTP/2 connection. Returns the HTTP status of each, or its reset code if it got none.
 */
async function sendCalls(count: number, headers: Record<string, string>, send: (stream: ClientHttp2Stream) => void) {
  const session = connectHttp2(`http://${worker.address}`, {
    createConnection: () => attacker.connect().socket,
    // With more unsent megabytes than this, the client resets a stream instead of reading its response.
    maxSessionMemory: 100,
  });
  session.on("error", () => {});
  const all = Array.from({ length: count }, async () => {
    const stream = session.request({ ":method": "POST", ":path": executePath, ...headers });
    let status = 0;
    stream.on("response", (response) => {
      status = response[":status"] ?? 0;
    });
    stream.on("error", () => {});
    stream.resume();
    send(stream);
    await new Promise((resolve) => stream.once("close", resolve));
    return status || stream.rstCode;
  });
  return await Promise.all(all).finally(() => session.destroy());
}

/** Sends `count` messages of the given size without ending their streams. */
function sendUnfinishedMessages(
  megabytes: number,
  count: number,
  onResponse: (status: unknown) => void,
): Promise<number[]> {
  const chunk = new Uint8Array(megabyte);
  return sendCalls(count, { "content-type": "application/proto" }, (stream) => {
    stream.once("response", (headers) => onResponse(headers[":status"]));
    for (let n = 0; n < megabytes; n++) stream.write(chunk);
  });
}
