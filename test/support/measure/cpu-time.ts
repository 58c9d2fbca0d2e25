import process from "node:process";

/** Measures the CPU time of `work` in milliseconds, which is independent of other load on the machine. */
export async function cpuMs(work: () => unknown): Promise<number> {
  const start = process.cpuUsage();
  await work();
  const { user, system } = process.cpuUsage(start);
  return (user + system) / 1_000;
}
