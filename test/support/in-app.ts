import { onTestFinished } from "vitest";
import type { AppOptions, createApp } from "../../adapters/app/mod.ts";
import { type Ports, silentLogger } from "../../src/ports.ts";
import { MemorySaver } from "../../src/storage/checkpoint/memory/memory-saver.ts";
import type { Saver } from "../../src/storage/checkpoint/saver.ts";
import { createReplica } from "./replica.ts";

/**
 * Starts an app that closes with the test, for children, deadlines, `submit` and restarts. Call the copies in its `graphs`. The
 * definitions must have no checkpointer. Each call is another process, so a restart is `close({ drainMs: 0 })` and a second call.
 */
export async function inApp<Graphs extends object>(
  graphs: Graphs,
  saver: Saver = new MemorySaver(),
  ports?: Ports,
  options: Partial<AppOptions<Graphs>> = {},
): Promise<ReturnType<typeof createApp<Graphs>>> {
  const runtime = ports ? { ports } : { logger: silentLogger };
  const app = createReplica({ graphs, store: saver, ...runtime, ...options });
  onTestFinished(() => app.close({ drainMs: 0 }));
  await app.start();
  return app;
}
