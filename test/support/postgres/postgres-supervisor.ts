// Supervises a temporary Postgres server and prints "ready URL" or "failed REASON". It cleans up and exits when stdin
// closes, which also happens if the parent is killed.
import { type ChildProcess, spawn, spawnSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { chownSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createDataDirectory } from "../data-directory.ts";
import { freePort } from "../free-port.ts";
import { isLong } from "../seed.ts";
import { type Account, findAccount, findBinaries, type PostgresTool, reachableBinaries } from "./postgres-binaries.ts";

const maxPortAttempts = 5;
const startTimeoutMs = 30_000;
const stopTimeoutMs = 3_000;

let server: ChildProcess | undefined;
let stopping = false;
const home = mkdtempSync(join(tmpdir(), "agentmatic-postgres-"));
// `home` can hold a copy of the binaries, and in-memory file systems often forbid running programs.
const data = createDataDirectory("postgres-data");
process.stdin.resume().once("close", stop).once("error", stop);
process.once("SIGTERM", stop);
process.once("SIGINT", stop);

try {
  const url = await startServer();
  if (!stopping) process.stdout.write(`ready ${url}\n`);
} catch (error) {
  process.stdout.write(`failed ${JSON.stringify((error as Error).message)}\n`);
  await stop();
}

async function startServer(): Promise<string> {
  const found = findBinaries(process.argv[2] as PostgresTool | undefined);
  if (!found) {
    throw new Error(
      "Postgres was not found. Run `npm run tools`, install your system's package, or set AGENTMATIC_TEST_POSTGRES to a server's URL.",
    );
  }
  const account = findAccount();
  if (account) chownSync(home, account.uid, account.gid);
  const bin = reachableBinaries(found, account, home);
  const password = randomBytes(16).toString("hex");
  initialise(bin, account, password);
  for (let attempt = 1; ; attempt++) {
    const port = await freePort();
    try {
      await listen(bin, account, port);
      return `postgres://postgres:${password}@127.0.0.1:${port}/postgres`;
    } catch (error) {
      if (attempt === maxPortAttempts || !/address already in use/i.test((error as Error).message)) throw error;
    }
  }
}

function initialise(bin: string, account: Account | undefined, password: string): void {
  const passwordFile = join(home, "password");
  writeFileSync(passwordFile, password, { mode: 0o600 });
  if (account) for (const path of [passwordFile, data]) chownSync(path, account.uid, account.gid);
  const flags = ["--username=postgres", `--pwfile=${passwordFile}`, "--auth=scram-sha-256", "--encoding=UTF8"];
  // Only initdb skips fsync. The server syncs as it would in production.
  const result = spawnSync(join(bin, "initdb"), ["--no-sync", "--locale=C", ...flags, "-D", data], {
    ...account,
    cwd: home,
    env: { ...process.env, LC_ALL: "C" },
    encoding: "utf8",
  });
  if (result.status !== 0) throw new Error(`initdb failed: ${result.error?.message ?? result.stderr}`);
}

function listen(bin: string, account: Account | undefined, port: number): Promise<void> {
  const settings = {
    listen_addresses: "127.0.0.1",
    port,
    unix_socket_directories: "",
    max_connections: 300,
    fsync: "on",
    // Autovacuum visits every database once a minute, for 11 ms of CPU, and the shared server keeps hundreds until the run ends.
    // Benchmarks and long runs have tables that live long enough to need it.
    autovacuum: process.env.VITEST !== undefined && !isLong ? "off" : "on",
  };
  const flags = Object.entries(settings).flatMap(([name, value]) => ["-c", `${name}=${value}`]);
  const child = spawn(join(bin, "postgres"), ["-D", data, ...flags], {
    ...account,
    cwd: home,
    env: { ...process.env, LC_ALL: "C" },
    stdio: ["ignore", "ignore", "pipe"],
  });
  server = child;
  return new Promise((resolve, reject) => {
    let log = "";
    const timer = setTimeout(() => {
      child.kill("SIGKILL");
      reject(new Error(`Postgres was not ready within ${startTimeoutMs} ms: ${log}`));
    }, startTimeoutMs);
    child.stderr.setEncoding("utf8").on("data", (text: string) => {
      log = (log + text).slice(-4_000);
      if (log.includes("ready to accept connections")) {
        clearTimeout(timer);
        resolve();
      }
    });
    child.once("error", reject);
    child.once("close", (code) => {
      clearTimeout(timer);
      reject(new Error(`Postgres exited with code ${code}: ${log}`));
    });
  });
}

async function stop(): Promise<void> {
  if (stopping) return;
  stopping = true;
  for (const signal of ["SIGINT", "SIGQUIT", "SIGKILL"] as const) {
    if (!server || server.exitCode !== null || server.signalCode !== null) break;
    server.kill(signal);
    await waitForExit(server);
  }
  for (const folder of [home, data]) rmSync(folder, { recursive: true, force: true, maxRetries: 5 });
  process.exit(0);
}

function waitForExit(child: ChildProcess): Promise<void> {
  return new Promise((resolve) => {
    const timer = setTimeout(resolve, stopTimeoutMs);
    child.once("exit", () => {
      clearTimeout(timer);
      resolve();
    });
  });
}
