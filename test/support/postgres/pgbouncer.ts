// Runs a temporary PgBouncer in transaction mode in front of a Postgres server.
import { type ChildProcess, spawn } from "node:child_process";
import { chownSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { findProgram } from "../../../scripts/install/debs.ts";
import { freePort } from "../free-port.ts";
import { requireTool } from "../tools.ts";
import { findAccount } from "./postgres-binaries.ts";

const startTimeoutMs = 10_000;
/** The pool is smaller than the clients' pools, which forces them to share server connections. */
const poolSize = 3;

export function findPgBouncer(): ReturnType<typeof findProgram> {
  return findProgram(join(import.meta.dirname, "..", "..", "..", "tools", "pgbouncer"), "pgbouncer");
}

export interface PgBouncer extends AsyncDisposable {
  /** The database URL that goes through the pooler. */
  readonly url: string;
}

/** Starts a pooler for the database at the URL `target`. */
export async function startPgBouncer(target: string, extraSettings: object = {}): Promise<PgBouncer> {
  const program = requireTool("pgbouncer", findPgBouncer);
  const server = new URL(target);
  const home = mkdtempSync(join(tmpdir(), "agentmatic-pgbouncer-"));
  const account = findAccount();
  const port = await freePort();
  const settings = {
    listen_addr: "127.0.0.1",
    listen_port: port,
    unix_socket_dir: "",
    pool_mode: "transaction",
    default_pool_size: poolSize,
    max_client_conn: 500,
    auth_type: "scram-sha-256",
    auth_file: join(home, "users"),
    ...extraSettings,
    // PgBouncer drops root itself after loading, because the account may be unable to read the binary (under /root,
    // say).
    ...(account && { user: account.name }),
  };
  const lines = Object.entries(settings).map(([name, value]) => `${name} = ${value}`);
  const database = `* = host=${server.hostname} port=${server.port || 5432}`;
  const [user, password] = [server.username, server.password].map(decodeURIComponent);
  writeFileSync(join(home, "users"), `"${user}" "${password}"\n`);
  writeFileSync(join(home, "pgbouncer.ini"), ["[databases]", database, "[pgbouncer]", ...lines, ""].join("\n"));
  if (account) for (const name of ["", "users", "pgbouncer.ini"]) chownSync(join(home, name), account.uid, account.gid);
  const child = spawn(program.path, [join(home, "pgbouncer.ini")], {
    cwd: home,
    env: { ...process.env, ...program.env },
    stdio: ["ignore", "ignore", "pipe"],
  });
  const onExit = () => child.kill("SIGKILL");
  process.once("exit", onExit);
  const stop = async () => {
    process.removeListener("exit", onExit);
    await killAndWait(child);
    rmSync(home, { recursive: true, force: true });
  };
  try {
    await waitUntilListening(child);
  } catch (error) {
    await stop();
    throw error;
  }
  server.host = `127.0.0.1:${port}`;
  return { url: server.href, [Symbol.asyncDispose]: stop };
}

function waitUntilListening(child: ChildProcess): Promise<void> {
  return new Promise((resolve, reject) => {
    let log = "";
    const fail = (reason: string) => {
      clearTimeout(timer);
      reject(new Error(`PgBouncer ${reason}: ${log}`));
    };
    const timer = setTimeout(() => fail(`was not ready within ${startTimeoutMs} ms`), startTimeoutMs);
    child.stderr?.setEncoding("utf8").on("data", (text: string) => {
      log = (log + text).slice(-4_000);
      if (!log.includes("process up")) return;
      clearTimeout(timer);
      resolve();
    });
    child.once("error", (error) => fail(error.message));
    child.once("close", () => fail("exited"));
  });
}

function killAndWait(child: ChildProcess): Promise<void> {
  if (child.exitCode !== null || child.signalCode !== null) return Promise.resolve();
  return new Promise((resolve) => {
    child.once("close", () => resolve());
    child.kill("SIGKILL");
  });
}
