/** The processes that run `shop-app.ts` on one Postgres database. Each can be replaced by one of another release. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { onTestFinished } from "vitest";
import { freeAddresses } from "../../support/free-port.ts";
import { root } from "../../support/imports.ts";
import { createDatabase } from "../../support/postgres.ts";
import { type Child, run, start } from "../../support/process.ts";
import { createProject } from "../../support/project.ts";
import { checkoutRelease, previousRelease, unpackRelease } from "../../support/releases.ts";
import { type RuntimeName, runtimes } from "../../support/runtimes.ts";
import type { Effect } from "./shop-app.ts";

type Version = "previous" | "current";
export type Deployment = Awaited<ReturnType<typeof createDeployment>>;

export const timeoutMs = 90_000;
export const appModule: string = join(import.meta.dirname, "shop-app.ts");

interface Slot {
  address: string;
  /** Set for a worker. */
  runtime?: RuntimeName;
  child?: Child;
  label?: string;
}

/** Starts two backends and the given workers with the previous release: its sources, or without workers its npm package if `isPacked`. */
export async function createDeployment(
  workerRuntimes: readonly RuntimeName[],
  { takeoverMs, isPacked = false }: { takeoverMs?: number; isPacked?: boolean } = {},
) {
  const previous = isPacked ? unpackRelease(previousRelease) : checkoutRelease(previousRelease);
  const folder = createProject({ effects: "" });
  const addresses = await freeAddresses(2 + workerRuntimes.length);
  const slots: Slot[] = addresses.map((address, index) => ({ address, runtime: workerRuntimes[index - 2] }));
  const [backends, workers] = [slots.slice(0, 2), slots.slice(2)];
  const settings = {
    DATABASE_URL: await createDatabase(),
    AGENTMATIC_REGION: "eu-west-1",
    AGENTMATIC_STORE_REGION: "eu-west-1",
    EFFECTS: join(folder, "effects"),
    TAKEOVER_MS: takeoverMs?.toString(),
  };
  const children = new Map<string, Child>();
  const killed = new Set<string>();
  let started = 0;

  async function startSlot(slot: Slot, version: Version): Promise<void> {
    const checkout = version === "current" ? root : previous;
    const label = `${version} ${slot.runtime ?? "backend"} ${++started}`;
    const { cmd, args } = runtimes()
      .find(({ name }) => name === (slot.runtime ?? "node"))!
      .command(
        slot.runtime
          ? [join(checkout, "bin/agentmatic-worker.ts"), "--graphs", appModule, "--listen", slot.address]
          : [join(import.meta.dirname, "backend-child.ts"), slot.address.split(":")[1]!],
      );
    const AGENTMATIC_WORKERS = (!slot.runtime && addresses.slice(2).join()) || undefined;
    const env = { ...settings, AGENTMATIC_WORKERS, CHECKOUT: checkout, LABEL: label };
    const child = await start(cmd, args, { cwd: folder, env });
    onTestFinished(() => child[Symbol.asyncDispose]());
    children.set(label, child);
    Object.assign(slot, { child, label });
    await child.line(/listening on/, { timeoutMs });
  }

  const effects = (): Effect[] =>
    readFileSync(settings.EFFECTS, "utf8")
      .split("\n")
      .slice(0, -1)
      .map((line) => JSON.parse(line));

  await Promise.all(workers.map((slot) => startSlot(slot, "previous")));
  await Promise.all(backends.map((slot) => startSlot(slot, "previous")));
  return {
    backends,
    workers,
    async replace(slot: Slot, version: Version, signal: "SIGTERM" | "SIGKILL" = "SIGTERM"): Promise<void> {
      if (signal === "SIGKILL") killed.add(slot.label!);
      slot.child!.signal(signal);
      await slot.child!.exited;
      await startSlot(slot, version);
    },
    /** Runs a command of this checkout. */
    runCommand: (program: string, ...args: string[]) =>
      run(process.execPath, [join(root, "bin", `${program}.ts`), ...args], {
        cwd: folder,
        env: { ...settings, CHECKOUT: root },
        timeoutMs,
      }),
    effects,
    /** Omits each task that a kill has cut off: it is its run's last one in that process, and repeats with the same key. */
    finishedTasks: () =>
      effects().filter(({ run, step, process, key }, index, all) => {
        const next = all.slice(index + 1).find((later) => later.run === run);
        return !(killed.has(process) && next?.step === step && next.key === key && next.process !== process);
      }),
    logs: () => [...children].map(([label, { output }]) => `--- ${label}\n${output.slice(-2_000)}`).join("\n"),
  };
}
