/** Port limits and their accounting must not disturb legitimate traffic. test/e2e/security covers floods. */
import { once } from "node:events";
import { connect as connectHttp2, constants } from "node:http2";
import { afterEach, describe, expect, it } from "vitest";
import type { DialProtocol } from "../../../../adapters/cluster/transport/rpc-connection.ts";
import { createDialer } from "../../../../adapters/cluster/transport/worker-dialer.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { limitRpcBody } from "../../../../adapters/host/server/body-quota-and-deadline.ts";
import type { LimitedCall } from "../../../../adapters/host/server/call-limiter.ts";
import { ClientQuota, clientKey } from "../../../../adapters/host/server/client-quota.ts";
import { listen, type PortLimits } from "../../../../adapters/host/server/rpc-server.ts";
import { silentLogger } from "../../../../src/ports.ts";
import { AsyncQueue } from "../../../../src/run/events/async-queue.ts";
import type { ToWorker } from "../../../../src/run/worker-protocol-types.ts";
import { workerRoutes } from "../../../../src/server/rpc/worker/routes.ts";
import { EchoEndpoint, toJson } from "../echo-worker.ts";
import { collectFrames, decodeFinalValues, hello, newRun } from "../worker-protocol-cases.ts";

const cleanups: (() => unknown)[] = [];
const neverAborted = new AbortController().signal;

afterEach(async () => {
  for (const close of cleanups.splice(0).reverse()) await close();
});

async function start(limits: PortLimits, fallback?: (request: Request) => Promise<Response>): Promise<string> {
  const listener = await listen({
    address: { host: "127.0.0.1", port: 0 },
    routes: workerRoutes(new EchoEndpoint(), { toJson }),
    ...(fallback ? { fallback } : {}),
    logger: silentLogger,
    ...limits,
  });
  cleanups.push(() => listener.close());
  return formatAddress(listener.address);
}

describe("slow responses", () => {
  const limits = { requestMs: 100, stalledMs: 100, idleMs: 100 };
  const waitMs = 1_500;

  it.each<DialProtocol>(["grpc", "connect", "grpc-web"])(
    "and idle links outlast the port timeouts over %s",
    async (transport) => {
      const client = createDialer({ transport }).dial(await start(limits));
      cleanups.push(() => client.close());
      const out = new AsyncQueue<ToWorker>(4);
      const link = client.link(out, neverAborted)[Symbol.asyncIterator]();
      await out.send(hello);
      expect(await link.next()).toMatchObject({ value: { type: "welcome" } });
      expect(await link.next()).toMatchObject({ value: { type: "permits" } });
      const frames = await collectFrames(client.execute(newRun({ waitMs, text: "late" }), neverAborted));
      expect(decodeFinalValues(frames.at(-1))).toMatchObject({ text: "late" });
      await out.send({ type: "heartbeat", count: 1, active: 0, loopDelayMs: 0, waiting: 0 });
      expect(await link.next()).toMatchObject({ value: { type: "heartbeat", count: 1 } });
    },
  );

  it("and quiet event streams outlast the port timeouts over HTTP/1.1", async () => {
    const address = await start(limits, async (request) => {
      const requestBody = await request.text();
      const late = async (controller: ReadableStreamDefaultController<Uint8Array>) => {
        await new Promise((resolve) => setTimeout(resolve, waitMs));
        controller.enqueue(new TextEncoder().encode(`data: ${requestBody}\n\n`));
        controller.close();
      };
      return new Response(new ReadableStream({ start: (controller) => void late(controller) }));
    });
    const post = (path: string, body: string) =>
      fetch(`http://${address}${path}`, { method: "POST", headers: { "content-type": "application/json" }, body });
    const run = JSON.stringify({ newRun: { graph: "echo", input: { waitMs, text: "late" } } });
    const [answer, events] = await Promise.all([
      post("/agentmatic.v1.WorkerService/Execute", run).then((response) => response.json()),
      post("/events", "hello").then((response) => response.text()),
    ]);
    expect(answer).toMatchObject({ output: { text: "late" } });
    expect(events).toBe("data: hello\n\n");
  });
});

it("sends GOAWAY to an idle connection and closes it", async () => {
  const session = connectHttp2(`http://${await start({ idleMs: 50 })}`);
  session.on("error", () => {});
  const goaway = once(session, "goaway");
  await once(session, "close");
  expect((await goaway)[0]).toBe(0);
});

it("sends GOAWAY to a client that keeps exceeding the call limit, and completes its in-flight call", async () => {
  const release = Promise.withResolvers<Response>();
  const session = connectHttp2(`http://${await start({ callsMax: 1, callerShare: 1 }, () => release.promise)}`);
  session.on("error", () => {});
  cleanups.push(() => session.destroy());
  const goaway = once(session, "goaway");
  const first = session.request({ ":path": "/first" });
  const responded = once(first, "response");
  const others = Array.from({ length: 101 }, () => {
    const stream = session.request({ ":path": "/other" });
    stream.on("error", () => {});
    return new Promise((resolve) => stream.once("close", () => resolve(stream.rstCode)));
  });
  expect(new Set(await Promise.all(others))).toEqual(new Set([constants.NGHTTP2_REFUSED_STREAM]));
  expect((await goaway)[0]).toBe(constants.NGHTTP2_NO_ERROR);
  release.resolve(new Response("late"));
  expect((await responded)[0][":status"]).toBe(200);
});

describe("client quotas", () => {
  it("leave capacity for other clients and can be released", () => {
    const quota = new ClientQuota({ max: 10 });
    expect([
      quota.tryAcquire("a", 5),
      quota.tryAcquire("a"),
      quota.tryAcquire("b", 4),
      quota.tryAcquire("b", 2),
    ]).toEqual([true, false, true, false]);
    quota.release("a", 5);
    expect([quota.tryAcquire("a", 5), quota.tryAcquire("c", 2), quota.tryAcquire("c")]).toEqual([true, false, true]);
    expect(new ClientQuota({ max: 10, callerShare: 1 }).tryAcquire("a", 10)).toBe(true);
  });

  it.each([
    ["10.0.0.7", "10.0.0.7"],
    ["::ffff:10.0.0.7", "10.0.0.7"],
    ["2001:db8:1:2:3:4:5:6", "2001:db8:1:2::/64"],
    ["2001:db8::5", "2001:db8:0:0::/64"],
    ["fe80::1%eth0", "fe80:0:0:0::/64"],
    ["::1", "0:0:0:0::/64"],
    [undefined, ""],
  ])("count the address %s under the key %s", (address, caller) => {
    expect(clientKey(address)).toBe(caller);
  });
});

it("coalesces a message that arrives one byte at a time", async () => {
  const bytes = 50_000;
  const head = [0, 0, 0, bytes >> 8, bytes & 255];
  const reservations: number[] = [];
  const call = {
    reserveBytes: (count: number) => reservations.push(count) > 0,
    expectData: () => {},
  } as unknown as LimitedCall;
  async function* body() {
    for (let message = 0; message < 2; message++) {
      for (const byte of head) yield Uint8Array.of(byte);
      for (let n = 0; n < bytes; n++) yield Uint8Array.of(n % 251);
    }
  }
  const header = new Headers({ "content-type": "application/grpc" });
  const request = { httpVersion: "2.0", url: "", method: "POST", header, body: body(), signal: neverAborted };
  const chunks: Uint8Array[] = [];
  for await (const chunk of limitRpcBody(request, call, "unary").body as AsyncIterable<Uint8Array>) chunks.push(chunk);
  expect(chunks.length).toBeLessThan(bytes / 100);
  const all = Buffer.concat(chunks);
  expect(all.length).toBe(2 * (bytes + head.length));
  expect(all.every((byte, n) => byte === ([...head][n % (bytes + 5)] ?? ((n % (bytes + 5)) - 5) % 251))).toBe(true);
  expect(Math.max(...reservations)).toBe(bytes);
  expect(reservations.at(-1)).toBe(0);
});
