/** Starts a worker process with limits low enough for a test to reach. */
import { readFileSync } from "node:fs";
import type { ServeWorkerOptions } from "../../../adapters/host/options/worker-options.ts";
import { bundled } from "../../support/bundle.ts";
import { type Child, start } from "../../support/process.ts";
import type { Runtime } from "../../support/runtimes.ts";

export interface Worker {
  readonly child: Child;
  readonly address: string;
  readonly metrics: string;
  readonly secure: boolean;
  /** Lists the client ports of the connections that are still established on the worker's side. */
  clientPorts(): number[];
}

const megabyte = 1024 * 1024;

export const limits = {
  connectionsMax: 200,
  callsMax: 400,
  heldBytesMax: 8 * megabyte,
  firstBytesMs: 1_000,
  requestMs: 3_000,
  stalledMs: 1_000,
  idleMs: 1_000,
} as const satisfies ServeWorkerOptions["limits"];

export async function startWorker(runtime: Runtime, options: Partial<ServeWorkerOptions> = {}): Promise<Worker> {
  const file = bundled("test/e2e/security/worker-child.ts");
  const { cmd, args } = runtime.command([file, JSON.stringify({ limits, ...options })]);
  const child = await start(cmd, args, { env: { AGENTMATIC_LOG: "error" } });
  const [, address = "", metrics = ""] = await child.line(/^listening on (\S+) (\S+)$/, { timeoutMs: 90_000 });
  return {
    child,
    address,
    metrics,
    secure: options.tls !== undefined,
    clientPorts: () => establishedClientPorts(Number(address.split(":").at(-1))),
  };
}

/** Each row has the local and remote address in hexadecimal, then the state, where 01 is ESTABLISHED. */
function establishedClientPorts(serverPort: number): number[] {
  return [...readFileSync("/proc/net/tcp", "utf8").matchAll(/:(\w{4}) \w{8}:(\w{4}) 01 /g)]
    .filter(([, local]) => Number(`0x${local}`) === serverPort)
    .map(([, , remote]) => Number(`0x${remote}`));
}
