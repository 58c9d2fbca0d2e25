import { afterAll, beforeAll, describe, expect, it } from "vitest";
import type { DialProtocol } from "../../../../adapters/cluster/transport/rpc-connection.ts";
import { createDialer } from "../../../../adapters/cluster/transport/worker-dialer.ts";
import { type Listener, listen } from "../../../../adapters/host/server/rpc-server.ts";
import { silentLogger } from "../../../../src/ports.ts";
import { AsyncQueue } from "../../../../src/run/events/async-queue.ts";
import type { ToWorker } from "../../../../src/run/worker-protocol-types.ts";
import type { WorkerClient } from "../../../../src/server/rpc/worker/client.ts";
import { workerRoutes } from "../../../../src/server/rpc/worker/routes.ts";
import { EchoEndpoint, toJson } from "../echo-worker.ts";
import { cases } from "../worker-protocol-cases.ts";

const protocols: readonly DialProtocol[] = ["grpc", "connect", "grpc-web"];

describe.each(protocols)("%s over HTTP/2", (transport) => {
  const endpoint = new EchoEndpoint();
  let listener: Listener;
  let client: WorkerClient;

  beforeAll(async () => {
    listener = await listen({
      address: { host: "127.0.0.1", port: 0 },
      routes: workerRoutes(endpoint, { toJson }),
      logger: silentLogger,
    });
    client = createDialer({ transport }).dial(`127.0.0.1:${listener.address.port}`);
  });

  afterAll(async () => {
    await client.close();
    await listener.close();
  });

  it.each(Object.entries(cases))("%s", (_name, run) => run(client));

  it("closing the client cancels its calls", async () => {
    const other = createDialer({ transport }).dial(`127.0.0.1:${listener.address.port}`);
    const link = other.link(new AsyncQueue<ToWorker>(1), new AbortController().signal);
    const idle = link[Symbol.asyncIterator]().next();
    await other.describe();
    await other.close();
    await expect(Promise.race([idle, other.describe()])).rejects.toMatchObject({ code: "Cancelled" });
  });
});
