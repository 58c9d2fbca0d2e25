/** Inspects and changes the membership of peers on Node, Deno and Bun with the CLI. */
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test, vi } from "vitest";
import { makeProgram } from "../../../bin/commands/program.ts";
import type { PeerMember } from "../../../src/cluster/peer/admin-api-types.ts";
import { bundled } from "../../support/bundle.ts";
import { freeAddresses } from "../../support/free-port.ts";
import { type Child, start } from "../../support/process.ts";
import { waitForWorker } from "../../support/readiness.ts";
import { runtimes } from "../../support/runtimes.ts";
import { until } from "../../support/wait.ts";

const startTimeoutMs = 90_000;
let folder = "";
let addresses: string[] = [];
const children: Map<string, Child> = new Map();

async function startPeer(
  address: string,
  peers: readonly string[],
  extraFlags: readonly string[] = [],
): Promise<Child> {
  const all = runtimes();
  const { cmd, args } = all[addresses.indexOf(address) % all.length]!.command([
    bundled("bin/agentmatic-worker.ts"),
    ...["--listen", address, "--peers", peers.join(), "--data-dir", join(folder, address.replace(":", "-"))],
    ...["--store", `sqlite://${folder}/runs.db`, "--graphs", bundled("test/fixtures/graphs.ts"), ...extraFlags],
  ]);
  const child = await start(cmd, args, { env: { AGENTMATIC_LOG: "error" } });
  children.set(address, child);
  await waitForWorker(child, { timeoutMs: startTimeoutMs });
  return child;
}

/** Runs a CLI command in-process and returns its last line of JSON output. */
async function agentmatic<T>(...args: string[]): Promise<T> {
  let printed = "";
  const write = vi.spyOn(process.stdout, "write").mockImplementation((text) => {
    printed += String(text);
    return true;
  });
  try {
    const program = await makeProgram({
      version: "1",
      worker: { script: "none", args: [] },
      modules: { worker: "", liveness: "" },
    });
    const globalFlags = ["--json", "--server", addresses.slice(0, 3).join()];
    await program.parseAsync([...globalFlags, ...args], { from: "user" });
  } finally {
    write.mockRestore();
  }
  return JSON.parse(printed.trim().split("\n").at(-1)!) as T;
}

const members = () => agentmatic<PeerMember[]>("peers", "list");
const leader = async () => (await members().catch(() => [])).find(({ role }) => role === "leader")?.address;

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), "agentmatic-peers-"));
  addresses = await freeAddresses(5);
  const first = addresses.slice(0, 3);
  await Promise.all(first.map((address) => startPeer(address, first)));
}, 2 * startTimeoutMs);

afterAll(async () => {
  await Promise.all([...children.values()].map((child) => child.kill()));
  await rm(folder, { recursive: true, force: true });
});

test(
  "transfers leadership, adds a peer, submits a run and removes peers",
  async () => {
    const before = await until(leader, { what: "a leader", everyMs: 100, timeoutMs: startTimeoutMs });
    const next = addresses.slice(0, 3).find((address) => address !== before)!;
    expect(await agentmatic("peers", "transfer", next)).toEqual({ address: next, transfer: true });
    expect(await leader()).toBe(next);

    const fourth = addresses[3]!;
    await agentmatic("peers", "add", fourth);
    const child = await startPeer(fourth, addresses.slice(0, 4));
    const role = async () => (await members()).find(({ address }) => address === fourth)?.role;
    await until(async () => (await role()) === "voter", {
      what: "the new peer to become a voter",
      everyMs: 100,
      timeoutMs: startTimeoutMs,
    });
    const { run } = await agentmatic<{ run: { status: string } }>(
      "runs",
      "submit",
      "echo",
      "--input",
      '{"text":"hi"}',
      "--wait",
    );
    expect(run.status).toBe("succeeded");
    const workerCount = async () => (await agentmatic<{ workers: unknown[] }>("workers")).workers.length;
    await until(async () => (await workerCount()) === 4, {
      what: "the other peers to discover the new worker",
      everyMs: 100,
    });

    await agentmatic("peers", "remove", fourth);
    expect((await child.exited).code).toBe(1);
    expect(child.output).toContain(`agentmatic peers add ${fourth}`);
    expect((await members()).map(({ address }) => address).sort()).toEqual(addresses.slice(0, 3).sort());

    const third = addresses[2]!;
    await expect(agentmatic("peers", "remove", third)).rejects.toThrow(/--force/);
    expect(await agentmatic("peers", "remove", third, "--force")).toEqual({ address: third, remove: true, voters: 2 });
  },
  4 * startTimeoutMs,
);

test(
  "a peer that lists only itself does not bootstrap a second cluster on the same store",
  async () => {
    const alone = addresses[4]!;
    const child = await startPeer(alone, [alone]);
    expect((await child.exited).code).toBe(1);
    expect(child.output).toMatch(/agentmatic peers add.*--new-cluster/);
  },
  2 * startTimeoutMs,
);

test(
  "rejects membership commands with store consensus",
  async () => {
    const alone = addresses[4]!;
    await startPeer(alone, [alone], ["--consensus", "store"]);
    await expect(agentmatic("--server", alone, "peers", "list")).rejects.toThrow(/--peers/);
  },
  2 * startTimeoutMs,
);
