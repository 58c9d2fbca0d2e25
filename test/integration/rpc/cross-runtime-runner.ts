/**
 * Runs the worker protocol cases between two processes on any runtimes. `serve` prints its address.
 * `call ADDRESS PROTOCOL,...` runs every case over each protocol, and prints each failure and the totals.
 * Add `tls` as the last argument to use mTLS.
 */
import process from "node:process";
import type { DialProtocol } from "../../../adapters/cluster/transport/rpc-connection.ts";
import { createDialer } from "../../../adapters/cluster/transport/worker-dialer.ts";
import { listen } from "../../../adapters/host/server/rpc-server.ts";
import { silentLogger } from "../../../src/ports.ts";
import { workerRoutes } from "../../../src/server/rpc/worker/routes.ts";
import { certificate } from "../../support/network/tls.ts";
import { EchoEndpoint, toJson } from "./echo-worker.ts";
import { cases } from "./worker-protocol-cases.ts";

const [verb, address = "", protocolList = ""] = process.argv.slice(2);
const { authority: ca, worker, client: caller } = certificate;
const secure = process.argv.at(-1) === "tls";
const caseTimeoutMs = 20_000;
const protocols = protocolList.split(",") as DialProtocol[];

if (verb === "serve") await serve();
else await callAll();

async function serve(): Promise<void> {
  const routes = workerRoutes(new EchoEndpoint(), { toJson });
  const tls = secure ? { ...worker, ca } : undefined;
  const listener = await listen({ address: { host: "127.0.0.1", port: 0 }, routes, logger: silentLogger, tls });
  process.on("SIGTERM", () => {
    void listener.close({ graceMs: 500 }).then(() => process.exit(0));
  });
  console.log(`serving on 127.0.0.1:${listener.address.port}`);
}

async function callAll(): Promise<void> {
  let passed = 0;
  let failed = 0;
  for (const transport of protocols) {
    const client = createDialer({ transport, tls: secure ? { ...caller, ca } : undefined }).dial(address);
    for (const [name, run] of Object.entries(cases)) {
      try {
        await Promise.race([run(client), rejectOnTimeout()]);
        passed++;
      } catch (thrown) {
        failed++;
        console.log(`FAILED ${transport}: ${name}: ${thrown instanceof Error ? thrown.stack : String(thrown)}`);
      }
    }
    await client.close();
  }
  console.log(`${passed} passed, ${failed} failed`);
  process.exit(failed === 0 ? 0 : 1);
}

function rejectOnTimeout(): Promise<never> {
  return new Promise((_, reject) => {
    setTimeout(() => reject(new Error(`took longer than ${caseTimeoutMs} ms`)), caseTimeoutMs).unref();
  });
}
