/** Apps on one memory store and one virtual clock, for the tests of a job's options. */

import { onTestFinished } from "vitest";
import type { AppOptions, createApp } from "../../../adapters/app/mod.ts";
import { MemorySaver } from "../../../src/mod.ts";
import { MemoryStore } from "../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { virtualPorts } from "../../../src/testing/mod.ts";
import { createReplica } from "../../support/replica.ts";

export interface Deployment {
  readonly ports: ReturnType<typeof virtualPorts>;
  /** The messages of all warnings and errors that the apps have logged. */
  readonly warnings: string[];
  /** Opens the store as another process would. */
  openStore(): MemorySaver;
  /** Starts a replica, which closes with the test. */
  start<Graphs extends object>(
    graphs: Graphs,
    options?: Partial<AppOptions<Graphs>>,
  ): Promise<ReturnType<typeof createApp<Graphs>>>;
}

export function createDeployment(region?: string, startAt?: Date): Deployment {
  const [store, ports, warnings] = [new MemoryStore(), virtualPorts({ startAt }), [] as string[]];
  const openStore = () => new MemorySaver({ store, ...(region && { region }) });
  const logger = {
    log(level: string, message: string) {
      if (level === "warn" || level === "error") warnings.push(message);
    },
  };
  return {
    ports,
    warnings,
    openStore,
    async start(graphs, options) {
      const app = createReplica({
        graphs,
        store: openStore(),
        ports,
        logger,
        ...(region && { region }),
        ...options,
      });
      onTestFinished(() => app.close({ drainMs: 0 }));
      await app.start();
      return app;
    },
  };
}
