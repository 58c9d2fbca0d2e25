import { createServer, type Server, type Socket } from "node:net";
import { afterEach, describe, expect, it } from "vitest";
import { type DialOptions, workerUrl } from "../../../../adapters/cluster/transport/rpc-connection.ts";
import { createDialer } from "../../../../adapters/cluster/transport/worker-dialer.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { resolve } from "../../../../adapters/host/network/dns-discovery.ts";
import { listen } from "../../../../adapters/host/server/rpc-server.ts";
import { silentLogger } from "../../../../src/ports.ts";
import { AsyncQueue } from "../../../../src/run/events/async-queue.ts";
import type { ToWorker } from "../../../../src/run/worker-protocol-types.ts";
import { workerRoutes } from "../../../../src/server/rpc/worker/routes.ts";
import { invalidField } from "../../../support/error-matchers.ts";
import { refusingAddress, unresolvableHost } from "../../../support/network/unreachable.ts";
import { EchoEndpoint, toJson } from "../echo-worker.ts";
import { collectFrames, newRun } from "../worker-protocol-cases.ts";

const cleanups: (() => Promise<unknown> | unknown)[] = [];
const neverAborted = new AbortController().signal;

afterEach(async () => {
  for (const close of cleanups.splice(0).reverse()) await close();
});

function dial(address: string, options: Partial<DialOptions> = {}) {
  const client = createDialer({ transport: "grpc", ...options }).dial(address);
  cleanups.push(() => client.close());
  return client;
}

/** Simulates a frozen process with a server that accepts connections and never responds. */
async function startFrozenServer(): Promise<string> {
  const sockets = new Set<Socket>();
  const server: Server = createServer((socket) => {
    sockets.add(socket);
    socket.on("error", () => {});
    socket.resume();
  });
  await new Promise<void>((done) => server.listen(0, "127.0.0.1", done));
  cleanups.push(() => {
    for (const socket of sockets) socket.destroy();
    server.close();
  });
  const address = server.address();
  return `127.0.0.1:${typeof address === "object" ? address?.port : 0}`;
}

describe("addresses", () => {
  it.each([
    ["worker-1:9090", "http://worker-1:9090"],
    ["[::1]:9090", "http://[::1]:9090"],
    ["http://worker-1:9090", "http://worker-1:9090"],
    ["http://worker-1:9090/", "http://worker-1:9090"],
    ["https://worker-1.example", "https://worker-1.example"],
    ["https://worker-1.example:8443", "https://worker-1.example:8443"],
    ["worker-1:80", "http://worker-1"],
  ])("converts %s to %s", (address, url) => {
    expect(workerUrl(address)).toBe(url);
  });

  it.each(["", "worker-1", "ftp://worker-1:9090", "http://worker-1:9090/path", "worker 1:9090", "http://"])(
    "rejects %j",
    (address) => {
      expect(() => dial(address)).toThrow(expect.objectContaining({ code: "InvalidArgument" }));
    },
  );

  it("rejects an address with a password without echoing it", () => {
    for (const address of ["http://me:hunter2@worker-1:9090", "me:hunter2@worker-1:9090", "x://me:hunter2@h:1"]) {
      const error = (() => {
        try {
          return workerUrl(address);
        } catch (thrown) {
          return String(thrown);
        }
      })();
      expect(error).toMatch(/address/);
      expect(error).not.toContain("hunter2");
    }
  });

  it("rejects an unknown transport", () => {
    expect(() => createDialer({ transport: "carrier-pigeon" as never })).toThrow(
      invalidField("transport", "grpc", "connect", "grpc-web"),
    );
  });
});

it.each(["grpc", "connect", "grpc-web"] as const)("reaches a worker at an IPv6 address over %s", async (transport) => {
  const routes = workerRoutes(new EchoEndpoint(), { toJson });
  const server = await listen({ address: { host: "::1", port: 0 }, routes, logger: silentLogger });
  cleanups.push(() => server.close());
  expect(await dial(formatAddress(server.address), { transport }).describe()).toHaveProperty("worker");
});

describe("an unhealthy worker", () => {
  it("is unavailable if its port is closed or its host is unknown", async () => {
    await expect(dial(refusingAddress).describe()).rejects.toMatchObject({ code: "Unavailable" });
    await expect(dial(`${unresolvableHost}:9090`).describe()).rejects.toMatchObject({ code: "Unavailable" });
  });

  it.each(["grpc", "connect", "grpc-web"] as const)("is detected when it freezes, over %s", async (transport) => {
    const client = dial(await startFrozenServer(), { transport, pingIntervalMs: 100, pingTimeoutMs: 150 });
    await expect(client.describe()).rejects.toMatchObject({ code: "Unavailable" });
    const link = client.link(new AsyncQueue<ToWorker>(1), neverAborted);
    await expect(collectFrames(link)).rejects.toMatchObject({ code: "Unavailable" });
  });

  it("is unavailable after the connect timeout", async () => {
    // The port is open, but the TLS handshake never completes.
    const client = dial(`https://${await startFrozenServer()}`, { connectTimeoutMs: 100 });
    await expect(client.describe()).rejects.toMatchObject({ code: "Unavailable" });
  });

  it("is reachable by the same client after a restart", async () => {
    const serve = (port: number) =>
      listen({
        address: { host: "127.0.0.1", port },
        routes: workerRoutes(new EchoEndpoint(), { toJson }),
        logger: silentLogger,
      });
    const first = await serve(0);
    const client = dial(formatAddress(first.address));
    await client.describe();
    await first.close();
    await expect(client.describe()).rejects.toMatchObject({ code: "Unavailable" });
    const second = await serve(first.address.port);
    cleanups.push(() => second.close());
    expect((await client.describe()).draining).toBe(false);
  });

  it("stays reachable after many calls with large unsent responses are abandoned", async () => {
    const listener = await listen({
      address: { host: "127.0.0.1", port: 0 },
      routes: workerRoutes(new EchoEndpoint(), { toJson }),
      logger: silentLogger,
    });
    cleanups.push(() => listener.close());
    const client = dial(formatAddress(listener.address));
    // Each call is abandoned during its 12 MiB response. Together they exceed a connection's memory limit.
    let failures = 0;
    for (let round = 0; round < 25; round++) {
      try {
        for await (const _ of client.execute(newRun({ events: 1, size: 12 * 1024 * 1024 }), neverAborted)) break;
      } catch (thrown) {
        expect(thrown).toMatchObject({ code: "Unavailable", retryable: true });
        failures++;
      }
    }
    // A call fails only if it races with the recycling of a connection, and it can be retried immediately.
    expect(failures).toBeLessThanOrEqual(2);
  });
});

describe("host names", () => {
  it("resolve to all of their addresses, keeping the port", async () => {
    const found = await resolve("localhost:9090");
    expect(found.length).toBeGreaterThan(0);
    for (const address of found) expect(["127.0.0.1:9090", "[::1]:9090"]).toContain(address);
    expect(await resolve(refusingAddress)).toEqual([refusingAddress]);
  });

  it("that do not resolve fail with Unavailable and the host name", async () => {
    await expect(resolve(`${unresolvableHost}:9090`)).rejects.toMatchObject({
      code: "Unavailable",
      message: expect.stringContaining(unresolvableHost),
    });
    await expect(resolve("")).rejects.toMatchObject({ code: "InvalidArgument" });
  });
});
