import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { freePort } from "../../test/support/free-port.ts";
import { type Child, start } from "../../test/support/process.ts";
import { MeteringProxy } from "../e2e/harness/metering-proxy.ts";
import { type Store, startStore } from "../e2e/harness/stores.ts";

export interface Member {
  readonly child: Child;
  readonly address: string;
}

/** A Postgres server, and the worker and coordinator processes that a workload adds. */
export class BenchCluster implements AsyncDisposable {
  readonly store: Store;
  readonly counter: MeteringProxy = new MeteringProxy();
  /** Whether new members connect through `counter`, which is a bottleneck for many of them. */
  countsQueries = true;
  readonly #cleanup: AsyncDisposableStack;

  static async start(): Promise<BenchCluster> {
    const cleanup = new AsyncDisposableStack();
    return new BenchCluster(await startStore("postgres", tmpdir(), cleanup), cleanup);
  }

  constructor(store: Store, cleanup: AsyncDisposableStack) {
    this.store = store;
    this.#cleanup = cleanup;
  }

  addWorker(slots: number): Promise<Member> {
    return this.#launch("worker", [String(slots)]);
  }

  addCoordinator(workers: readonly Member[]): Promise<Member> {
    return this.#launch(
      "coordinator",
      workers.map(({ address }) => address),
    );
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#cleanup.disposeAsync();
  }

  async #launch(role: string, args: readonly string[]): Promise<Member> {
    const address = `127.0.0.1:${await freePort()}`;
    const url = this.countsQueries ? await this.counter.intercept(this.store.url) : this.store.url;
    const child = await start(process.execPath, [join(import.meta.dirname, "member.ts"), role, url, address, ...args]);
    this.#cleanup.defer(async () => void (await child.kill()));
    await child.line(/^ready$/, { timeoutMs: 120_000 });
    return { child, address };
  }
}

/** Sends a POST if there is a body, and otherwise a GET. */
export async function callRunsApi<T>({ address }: Member, path: string, body?: object): Promise<T> {
  const init = body && { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(body) };
  const response = await fetch(`http://${address}${path}`, init);
  if (!response.ok) throw new Error(`${path} responded with ${response.status}: ${await response.text()}`);
  return (await response.json()) as T;
}
