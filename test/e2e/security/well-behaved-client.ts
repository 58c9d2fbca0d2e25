/** A client that keeps sending valid requests during an attack, on new connections and on a persistent one. */
import { readFileSync } from "node:fs";
import { request } from "node:http";
import { request as requestSecurely } from "node:https";
import { createDialer } from "../../../adapters/cluster/transport/worker-dialer.ts";
import { certificate } from "../../support/network/tls.ts";
import { isLong } from "../../support/seed.ts";
import { until } from "../../support/wait.ts";
import { executePath } from "./attacker.ts";
import type { Worker } from "./start-worker.ts";

/** Far above the normal latency, to allow for loaded machines. */
const responseTimeoutMs = 15_000;
const pauseMs = isLong ? 10 : 50;
const run = JSON.stringify({ newRun: { graph: "echo", input: { text: "a" } } });

export class WellBehavedClient {
  readonly failures: string[] = [];
  responses = 0;
  slowestMs = 0;
  /** The worker's peak memory growth, in bytes. */
  memoryGrowthBytes = 0;
  readonly #worker: Worker;
  readonly #initialBytes: number;
  readonly #persistentClient;
  readonly #loop: Promise<void>;
  #stopped = false;

  constructor(worker: Worker) {
    this.#worker = worker;
    this.#initialBytes = residentBytes(worker.child.pid);
    const tls = worker.secure ? { ca: certificate.authority } : undefined;
    this.#persistentClient = createDialer({
      transport: "grpc",
      connectTimeoutMs: responseTimeoutMs,
      pingTimeoutMs: responseTimeoutMs,
      tls,
    }).dial(worker.address);
    this.#loop = this.#sendRequests();
  }

  /** Waits for `count` more responses, or for a failure. */
  async waitForResponses(count: number): Promise<void> {
    const enough = this.responses + count;
    await until(() => this.responses >= enough || this.failures.length > 0, {
      what: `${count} responses`,
      timeoutMs: responseTimeoutMs * 2,
    });
  }

  async stop(): Promise<void> {
    this.#stopped = true;
    await this.#loop;
    await this.#persistentClient.close();
  }

  async #sendRequests(): Promise<void> {
    const { address, metrics, secure } = this.#worker;
    const probes = [
      () => fetchOnce(address, executePath, run, secure),
      () => this.#persistentClient.describe(AbortSignal.timeout(responseTimeoutMs)),
      () => fetchOnce(metrics, "/readyz"),
    ];
    for (let n = 0; !this.#stopped; n++) {
      const beganMs = performance.now();
      try {
        await retryRefusedStream(probes[n % probes.length]!);
        this.responses++;
        this.slowestMs = Math.max(this.slowestMs, performance.now() - beganMs);
      } catch (thrown) {
        this.failures.push(`${n % probes.length}: ${thrown instanceof Error ? thrown.message : thrown}`);
      }
      this.memoryGrowthBytes = Math.max(
        this.memoryGrowthBytes,
        residentBytes(this.#worker.child.pid) - this.#initialBytes,
      );
      await new Promise((resolve) => setTimeout(resolve, pauseMs));
    }
  }
}

/**
 * Retries a refused stream once, as any client would (RFC 9113, section 8.7). The server may close an idle connection
 * just as it is reused.
 */
async function retryRefusedStream(send: () => Promise<unknown>): Promise<void> {
  try {
    await send();
  } catch (thrown) {
    if (!(thrown instanceof Error && thrown.message.includes("NGHTTP2_REFUSED_STREAM"))) throw thrown;
    await send();
  }
}

function fetchOnce(address: string, path: string, body?: string, secure = false): Promise<number> {
  const [host, port] = address.split(":");
  const headers = body === undefined ? {} : { "content-type": "application/json" };
  return new Promise((resolve, reject) => {
    const method = body === undefined ? "GET" : "POST";
    const options = { host, port, path, method, headers, agent: false };
    const ca = secure ? readFileSync(certificate.authority) : undefined;
    const outgoing = (secure ? requestSecurely : request)({ ...options, ...(ca ? { ca } : {}) }, (response) => {
      response.resume();
      response.on("end", () => {
        if (response.statusCode === 200) resolve(200);
        else reject(new Error(`${path} responded with status ${response.statusCode}`));
      });
      response.on("error", reject);
    });
    outgoing.setTimeout(responseTimeoutMs, () =>
      outgoing.destroy(new Error(`${path} did not respond within ${responseTimeoutMs} ms`)),
    );
    outgoing.on("error", reject);
    outgoing.end(body);
  });
}

function residentBytes(pid: number): number {
  const [, kilobytes = "0"] = /^VmRSS:\s+(\d+) kB$/m.exec(readFileSync(`/proc/${pid}/status`, "utf8")) ?? [];
  return Number(kilobytes) * 1024;
}
