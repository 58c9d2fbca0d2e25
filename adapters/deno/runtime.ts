import process from "node:process";
import type { Ports } from "../../src/ports.ts";
import { createRuntime, type Runtime } from "../host/create-runtime.ts";
import { checkWorkerOptions, type ServeWorkerOptions } from "../host/options/worker-options.ts";
import { serveWorker as serve, type WorkerServer } from "../worker/serve-worker.ts";

/** The runtime adapter for Deno. */
export const deno: Runtime = createRuntime("deno", process.versions.deno ?? "");
/** The clock, timers, logger and other platform services on Deno. */
export const ports: Ports = deno.ports;

/**
 * Starts a worker in this process and resolves once it is listening. If the store is unreachable, the worker reports
 * not ready and keeps retrying.
 *
 * @throws `InvalidArgument` for an invalid option, or `FailedPrecondition` if the address or store cannot be used.
 *
 * @example
 * const worker = await serveWorker({ listen: "127.0.0.1:9090", graphs: [graph], store: "sqlite:./runs.db" });
 */
export async function serveWorker(options: ServeWorkerOptions): Promise<WorkerServer> {
  checkWorkerOptions(options);
  return await serve(deno, options);
}
