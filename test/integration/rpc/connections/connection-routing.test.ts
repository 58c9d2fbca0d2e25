import { connect as connectHttp2 } from "node:http2";
import { type AddressInfo, connect, createServer } from "node:net";
import { describe, expect, it } from "vitest";
import {
  detectTargetProcess,
  processSettings,
  type Route,
} from "../../../../adapters/host/processes/detect-target-process.ts";

/** The first bytes that Node's own HTTP/2 client sends. */
async function captureClientPreface(customSettings?: Record<number, number>): Promise<Uint8Array> {
  const { promise, resolve } = Promise.withResolvers<Uint8Array>();
  const server = createServer((socket) => {
    socket.on("error", () => {});
    socket.once("data", resolve);
  });
  await new Promise<void>((listening) => server.listen(0, "127.0.0.1", listening));
  const { port } = server.address() as AddressInfo;
  const session = connectHttp2(`http://127.0.0.1:${port}`, {
    settings: { enablePush: false, ...(customSettings ? { customSettings } : {}) },
    createConnection: () => connect(port, "127.0.0.1"),
  });
  session.on("error", () => {});
  const first = await promise;
  session.destroy();
  server.close();
  return first;
}

/** Feeds the parser one more byte at a time. Returns the route and the number of bytes that it needed. */
function parseIncrementally(bytes: Uint8Array): { route: Route | undefined; after: number } {
  for (let after = 1; after <= bytes.length; after++) {
    const route = detectTargetProcess(bytes.slice(0, after));
    if (route) return { route, after };
  }
  return { route: undefined, after: bytes.length };
}

const encode = (value: string) => new TextEncoder().encode(value);

describe("detectTargetProcess", () => {
  it("routes to the process named in the HTTP/2 settings, even if the bytes are fragmented", async () => {
    const { route, after } = parseIncrementally(await captureClientPreface(processSettings(3)));
    expect(route).toEqual({ to: "process", index: 3 });
    expect(after).toBeGreaterThan(33);
  });

  it("routes other clients to any process", async () => {
    expect(parseIncrementally(await captureClientPreface()).route).toEqual({ to: "any" });
    expect(parseIncrementally(await captureClientPreface({ 61000: 3 })).route).toEqual({ to: "any" });
    expect(parseIncrementally(encode("POST /agentmatic.v1.WorkerService/Execute HTTP/1.1\r\n"))).toEqual({
      route: { to: "any" },
      after: 2,
    });
  });

  it("routes a liveness probe to its worker", () => {
    expect(parseIncrementally(encode("pulse abc\n")).route).toEqual({ to: "pulse", workerId: "abc" });
    expect(parseIncrementally(encode("pulse ab")).route).toBeUndefined();
  });

  it("decides within a bounded number of bytes", () => {
    expect(detectTargetProcess(encode(`pulse ${"x".repeat(5_000)}`))).toEqual({ to: "any" });
    const huge = [0xff, 0xff, 0xff, 4, 0, 0, 0, 0, 0];
    expect(detectTargetProcess(new Uint8Array([...encode("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"), ...huge]))).toEqual({
      to: "any",
    });
  });
});
