import process from "node:process";
import type { Child } from "../../../test/support/process.ts";

const reportsByChild: WeakMap<Child, number> = new WeakMap();

/** Returns the totals of a process that has preloaded `app/counters.ts`. */
export async function readCounters(child: Child): Promise<{ promises: number; bytes: number }> {
  const report = (reportsByChild.get(child) ?? 0) + 1;
  reportsByChild.set(child, report);
  process.kill(child.pid, "SIGUSR2");
  const [, promises, bytes] = await child.line(new RegExp(`^counts ${report}: (\\d+) (\\d+)$`));
  return { promises: Number(promises), bytes: Number(bytes) };
}
