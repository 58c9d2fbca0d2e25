/** Workers and a load balancer on loopback sockets, which a test can cut. They close when the test ends. */
import { connect, createServer, type Socket } from "node:net";
import { pipeline } from "node:stream";
import { onTestFinished } from "vitest";
import type { Address } from "../../../adapters/host/network/address.ts";
import { bind } from "../../../adapters/host/network/bind.ts";
import { serveWorker } from "../../../adapters/node/mod.ts";

export interface Endpoint {
  readonly address: string;
  /** Breaks every connection. */
  disconnect(): void;
  /** Breaks every connection, and accepts no more. */
  kill(): void;
}

/** Forwards each connection to the address that `target` returns at that moment. */
export async function startProxy(target: () => Address): Promise<Endpoint> {
  const sockets: Socket[] = [];
  const proxy = createServer({ noDelay: true }, (socket) => {
    sockets.push(socket);
    pipeline(socket, connect({ ...target(), noDelay: true }), socket, () => socket.destroy());
  });
  const { port } = await bind(proxy, { host: "127.0.0.1", port: 0 });
  const disconnect = () => {
    for (const socket of sockets.splice(0)) socket.destroy();
  };
  const kill = () => {
    proxy.close();
    disconnect();
  };
  onTestFinished(kill);
  return { address: `127.0.0.1:${port}`, disconnect, kill };
}

/** If its node never continues after `kill`, nothing tells the worker from a dead process. */
export async function startWorker(options: Omit<Parameters<typeof serveWorker>[0], "listen">): Promise<Endpoint> {
  const worker = await serveWorker({ ...options, listen: "127.0.0.1:0" });
  onTestFinished(() => worker.close({ drainMs: 0 }));
  return await startProxy(() => worker.address);
}
