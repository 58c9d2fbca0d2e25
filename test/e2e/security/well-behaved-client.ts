/** A client that keeps sending valid requests during an attack, on new connections and on a persistent one. */
import { readFileSync } from "node:fs";
import { request } from "node:http";
import { request as requestSecurely } from "node:https";
import { createDialer } from "../../../adapters/cluster/transport/dialer.ts";
import { certificate } from "../../support/tls.ts";
import { until } from "../../support/wait.ts";
import { executePath } from "./attacker.ts";
import type { Worker } from "./start-worker.ts";

/** Far above the normal latency, to allow for loaded machines. */
const answerMsMax = 15_000;
const pauseMs = 10;
const run = JSON.stringify({ newRun: { graph: "echo", input: { text: "a" } } });

export class WellBehavedClient {
  readonly failures: string[] = [];
  answers = 0;
  slowestMs = 0;
  /** The worker's peak memory growth, in bytes. */
  grownBytes = 0;
  readonly #worker: Worker;
  readonly #beginBytes: number;
  readonly #kept;
  readonly #going: Promise<void>;
  #stopped = false;

  constructor(worker: Worker) {
    this.#worker = worker;
    this.#beginBytes = residentBytes(worker.child.pid);
    const tls = worker.secure ? { ca: certificate.authority } : undefined;
    this.#kept = createDialer({ transport: "grpc", pingTimeoutMs: answerMsMax, tls }).dial(worker.address);
    this.#going = this.#go();
  }

  /** Waits for `count` more responses, or for a failure. */
  async answered(count: number): Promise<void> {
    const enough = this.answers + count;
    await until(() => this.answers >= enough || this.failures.length > 0, {
      what: `${count} responses`,
      timeoutMs: answerMsMax * 2,
    });
  }

  async stop(): Promise<void> {
    this.#stopped = true;
    await this.#going;
    await this.#kept.close();
  }

  async #go(): Promise<void> {
    const { address, metrics, secure } = this.#worker;
    const ways = [
      () => fetchOnce(address, executePath, run, secure),
      () => this.#kept.describe(AbortSignal.timeout(answerMsMax)),
      () => fetchOnce(metrics, "/readyz"),
    ];
    for (let n = 0; !this.#stopped; n++) {
      const beganMs = performance.now();
      try {
        await asked(ways[n % ways.length]!);
        this.answers++;
        this.slowestMs = Math.max(this.slowestMs, performance.now() - beganMs);
      } catch (thrown) {
        this.failures.push(`${n % ways.length}: ${thrown instanceof Error ? thrown.message : thrown}`);
      }
      this.grownBytes = Math.max(this.grownBytes, residentBytes(this.#worker.child.pid) - this.#beginBytes);
      await new Promise((resolve) => setTimeout(resolve, pauseMs));
    }
  }
}

/**
 * Retries a refused stream once, as any client would (RFC 9113, section 8.7). The server may close an idle connection
 * just as it is reused.
 */
async function asked(way: () => Promise<unknown>): Promise<void> {
  try {
    await way();
  } catch (thrown) {
    if (!(thrown instanceof Error && thrown.message.includes("NGHTTP2_REFUSED_STREAM"))) throw thrown;
    await way();
  }
}

function fetchOnce(address: string, path: string, body?: string, secure = false): Promise<number> {
  const [host, port] = address.split(":");
  const headers = body === undefined ? {} : { "content-type": "application/json" };
  return new Promise((resolve, reject) => {
    const method = body === undefined ? "GET" : "POST";
    const options = { host, port, path, method, headers, agent: false };
    const ca = secure ? readFileSync(certificate.authority) : undefined;
    const asked = (secure ? requestSecurely : request)({ ...options, ...(ca ? { ca } : {}) }, (answer) => {
      answer.resume();
      answer.on("end", () => {
        if (answer.statusCode === 200) resolve(200);
        else reject(new Error(`${path} responded with status ${answer.statusCode}`));
      });
      answer.on("error", reject);
    });
    asked.setTimeout(answerMsMax, () => asked.destroy(new Error(`${path} did not respond within ${answerMsMax} ms`)));
    asked.on("error", reject);
    asked.end(body);
  });
}

function residentBytes(pid: number): number {
  const [, kilobytes = "0"] = /^VmRSS:\s+(\d+) kB$/m.exec(readFileSync(`/proc/${pid}/status`, "utf8")) ?? [];
  return Number(kilobytes) * 1024;
}
