import { connect, createServer } from "node:net";
import { pipeline } from "node:stream";
import { bind } from "../../../../adapters/host/network/bind.ts";
import type { Server } from "./processes.ts";

/** Forwards each connection to the first replica that is alive, and returns the API's URL. */
export async function startLoadBalancer(replicas: readonly Server[]): Promise<string> {
  const server = createServer((client) => {
    const replica = replicas.find(({ child }) => !child.exitStatus);
    if (!replica) return void client.destroy();
    // Connection errors are expected, because replicas are killed.
    pipeline(client, connect(Number(new URL(replica.apiUrl).port), "127.0.0.1"), client, () => client.destroy());
  }).unref();
  const { port } = await bind(server, { host: "127.0.0.1", port: 0 });
  return `http://127.0.0.1:${port}/langgraph`;
}
