// Supervises a temporary Ceph monitor, in-memory OSD and object gateway, and prints "ready URL" or "failed REASON". It
// cleans up and exits when stdin closes, which also happens if the parent is killed. The stdin commands "stop" and
// "start" control only the gateway.
import { type ChildProcess, spawn, spawnSync } from "node:child_process";
import { randomBytes, randomUUID } from "node:crypto";
import { mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { createDataDirectory } from "../data-directory.ts";
import { freePort } from "../free-port.ts";
import { isLong } from "../seed.ts";
import { until } from "../wait.ts";
import { findGateway, type Gateway, missingS3Message } from "./ceph-binaries.ts";

const startTimeoutMs = 60_000;
const stopTimeoutMs = 5_000;
const capacityBytes = 2 * 1024 ** 3;
/** By default, Ceph formats debug messages for an in-memory log even if it does not write them. */
const quietSubsystems = ["rgw", "osd", "ms", "optracker", "objclass", "objecter", "rados", "memstore", "auth"];
/** Benchmarks and long runs keep Ceph's defaults instead. */
const lowCpuSettings = {
  "osd enable op tracker": "false",
  "osd op num shards": 1,
  "osd op num threads per shard": 1,
  "ms async op threads": 1,
  // A LIST request reads every shard of the bucket's index, and the default is 11.
  "rgw override bucket index max shards": 1,
  "rgw dynamic resharding": "false",
};

const home = createDataDirectory("s3");
const children: ChildProcess[] = [];
let gateway: ChildProcess | undefined;
let stopping = false;
const [key, secret] = [randomBytes(8).toString("hex"), randomBytes(16).toString("hex")];
const found = findGateway();
let port = 0;
let commands = Promise.resolve();

createInterface({ input: process.stdin })
  .on("line", (line) => {
    commands = commands.then(() => handleCommand(line)).catch((error: unknown) => fail(error));
  })
  .once("close", () => void stop());
process.stdin.once("error", () => void stop());
process.once("SIGTERM", () => void stop());
process.once("SIGINT", () => void stop());

try {
  if (!found) throw new Error(missingS3Message);
  await startStore(found);
  port = await freePort();
  await startGateway(found);
  report(`ready http://${key}:${secret}@127.0.0.1:${port}`);
} catch (error) {
  fail(error);
  await stop();
}

async function startStore(gateway: Gateway): Promise<void> {
  const monitor = await freePort();
  const fsid = randomUUID();
  for (const name of ["mon", "osd"]) mkdirSync(join(home, name));
  writeFileSync(join(home, "ceph.conf"), renderConfig(gateway, monitor, fsid));
  const map = join(home, "monmap");
  run(gateway, "monmaptool", "--create", "--addv", "a", `[v1:127.0.0.1:${monitor}]`, "--fsid", fsid, map);
  // Creating the OSD map up front avoids Ceph's Python tools.
  const osdMap = join(home, "osdmap");
  run(gateway, "osdmaptool", "--createsimple", "1", "--clobber", osdMap);
  const config = ["-c", join(home, "ceph.conf")];
  run(gateway, "ceph-mon", ...config, "--mkfs", "-i", "a", "--monmap", map, "--osdmap", osdMap);
  start(gateway, "ceph-mon", ...config, "-i", "a", "-f");
  run(gateway, "ceph-osd", ...config, "-i", "0", "--mkfs", "--osd-uuid", randomUUID());
  start(gateway, "ceph-osd", ...config, "-i", "0", "-f");
  const user = ["user", "create", "--uid=test", "--display-name=test", `--access-key=${key}`, `--secret=${secret}`];
  await waitForSuccess(start(gateway, "radosgw-admin", ...config, ...user));
}

async function startGateway(found: Gateway): Promise<void> {
  // Without tcp_nodelay, every response body waits 40 ms for a delayed ACK.
  const frontend = `--rgw-frontends=beast endpoint=127.0.0.1:${port} tcp_nodelay=1`;
  gateway = start(found, "radosgw", "-c", join(home, "ceph.conf"), "-n", "client.rgw", "-f", frontend);
  await until(isResponding, {
    what: () => `the Ceph gateway to start. Log: ${readLogTail("client.rgw.log")}`,
    timeoutMs: startTimeoutMs,
  });
}

async function handleCommand(line: string): Promise<void> {
  if (line === "stop") {
    if (gateway) await killAndWait(gateway, "SIGKILL");
    report("stopped");
  }
  if (line === "start" && found) {
    await startGateway(found);
    report("started");
  }
}

function renderConfig(gateway: Gateway, monitor: number, fsid: string): string {
  const settings: Record<string, string | number> = {
    fsid,
    "mon initial members": "a",
    "mon host": `v1:127.0.0.1:${monitor}`,
    "ms bind msgr2": "false",
    "public addr": "127.0.0.1",
    "cluster addr": "127.0.0.1",
    "auth cluster required": "none",
    "auth service required": "none",
    "auth client required": "none",
    "auth allow insecure global id reclaim": "true",
    "mon allow pool size one": "true",
    "mon warn on pool no redundancy": "false",
    "mon cluster log file": "/dev/null",
    "paxos propose interval": 0.05,
    "paxos min wait": 0.01,
    "osd pool default size": 1,
    "osd pool default min size": 1,
    "osd pool default pg num": 1,
    "osd pool default pgp num": 1,
    "osd pool default pg autoscale mode": "off",
    "osd crush chooseleaf type": 0,
    "osd objectstore": "memstore",
    "osd class update on start": "false",
    "osd crush update on start": "false",
    "memstore device bytes": capacityBytes,
    "osd data": join(home, "osd"),
    "mon data": join(home, "mon"),
    "run dir": home,
    "log file": join(home, "$name.log"),
    "pid file": join(home, "$name.pid"),
    "admin socket": join(home, "$name.asok"),
    "crash dir": home,
    "heartbeat file": "",
    ...Object.fromEntries(quietSubsystems.map((name) => [`debug ${name}`, "0/0"])),
    ...(process.env.VITEST !== undefined && !isLong && lowCpuSettings),
    "rgw thread pool size": 64,
    ...gateway.settings,
  };
  const lines = Object.entries(settings).map(([name, value]) => `${name} = ${value}`);
  return `[global]\n${lines.join("\n")}\n`;
}

function run({ paths, env }: Gateway, name: keyof Gateway["paths"], ...args: string[]): void {
  const result = spawnSync(paths[name], args, { cwd: home, env, encoding: "utf8" });
  if (result.status !== 0) throw new Error(`${name} failed: ${result.error?.message ?? result.stderr}`);
}

function start({ paths, env }: Gateway, name: keyof Gateway["paths"], ...args: string[]): ChildProcess {
  const child = spawn(paths[name], args, { cwd: home, env, stdio: "ignore" });
  children.push(child);
  child.once("error", (error) => fail(error));
  return child;
}

function waitForSuccess(child: ChildProcess): Promise<void> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(
      () => reject(new Error(`Ceph did not start within ${startTimeoutMs} ms: ${readLogTail("osd.0.log")}`)),
      startTimeoutMs,
    );
    child.once("exit", (code) => {
      clearTimeout(timer);
      if (code === 0) resolve();
      else reject(new Error(`radosgw-admin exited with code ${code}: ${readLogTail("client.admin.log")}`));
    });
  });
}

async function isResponding(): Promise<boolean> {
  return fetch(`http://127.0.0.1:${port}/`).then(
    () => true,
    () => false,
  );
}

function readLogTail(name: string): string {
  try {
    return readFileSync(join(home, name), "utf8").slice(-2_000);
  } catch {
    return "nothing";
  }
}

function report(line: string): void {
  if (!stopping) process.stdout.write(`${line}\n`);
}

function fail(error: unknown): void {
  report(`failed ${JSON.stringify(error instanceof Error ? error.message : String(error))}`);
}

async function stop(): Promise<void> {
  if (stopping) return;
  stopping = true;
  // The data is temporary, so a clean shutdown is unnecessary.
  await Promise.all(children.map((child) => killAndWait(child, "SIGKILL")));
  rmSync(home, { recursive: true, force: true, maxRetries: 5 });
  process.exit(0);
}

function killAndWait(child: ChildProcess, signal: NodeJS.Signals): Promise<void> {
  if (child.exitCode !== null || child.signalCode !== null) return Promise.resolve();
  return new Promise((resolve) => {
    const timer = setTimeout(resolve, stopTimeoutMs);
    child.once("exit", () => {
      clearTimeout(timer);
      resolve();
    });
    child.kill(signal);
  });
}
