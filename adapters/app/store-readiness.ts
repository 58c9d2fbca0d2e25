import type { Ports } from "../../src/ports.ts";
import type { Saver } from "../../src/storage/checkpoint/saver.ts";
import { StoreHealthMonitor } from "../host/liveness/store-health-monitor.ts";

/** Says whether an app's store is reachable. The checks start with the first probe, so an app without probes makes none. */
export class StoreReadiness {
  readonly #monitor: StoreHealthMonitor;
  #firstCheck: Promise<void> | undefined;

  constructor(saver: Saver, ports: Ports) {
    this.#monitor = new StoreHealthMonitor(saver, ports, () => true);
  }

  async isReady(): Promise<boolean> {
    this.#monitor.keepFresh();
    this.#firstCheck ??= this.#start();
    await this.#firstCheck;
    return this.#monitor.problem === undefined;
  }

  close(): void {
    this.#monitor.close();
  }

  async #start(): Promise<void> {
    const checked = Promise.withResolvers<void>();
    const unsubscribe = this.#monitor.onChange(checked.resolve);
    this.#monitor.start();
    await checked.promise.finally(unsubscribe);
  }
}
