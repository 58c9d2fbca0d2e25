/** Shared helpers for the Postgres tests: an isolated store, a fault-injecting proxy and a restartable server. */
import { type ChildProcess, spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { chmodSync, chownSync, cpSync, mkdtempSync, readdirSync, rmSync, statSync, writeFileSync } from "node:fs";
import { createServer, connect as dial, type Server, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import postgres, { type Sql } from "postgres";
import { PostgresSaver, type PostgresSaverOptions } from "../../../../adapters/postgres/mod.ts";
import { freePort } from "../../../support/free-port.ts";
import { createDatabase, type PostgresServer, startPostgres } from "../../../support/postgres.ts";
import { until } from "../../../support/wait.ts";

/** An isolated schema and the savers opened on it. */
export class PostgresFixture {
  readonly url: string;
  readonly schema: string = `stage_${randomBytes(6).toString("hex")}`;
  /** A superuser pool that is separate from the savers' pools. */
  readonly admin: Sql;
  readonly #savers: PostgresSaver[] = [];
  readonly #locks: Set<() => Promise<void>> = new Set();

  constructor(url: string) {
    this.url = url;
    this.admin = postgres(url, { max: 4, onnotice: () => {} });
  }

  static async open(url?: string): Promise<PostgresFixture> {
    return new PostgresFixture(url ?? (await createDatabase()));
  }

  async saver(options: PostgresSaverOptions = {}): Promise<PostgresSaver> {
    const location = options.sql || options.url ? {} : { url: this.url };
    const saver = new PostgresSaver({ ...location, schema: this.schema, ...options });
    this.#savers.push(saver);
    await saver.setup();
    return saver;
  }

  /** Runs a statement in which `$.` stands for the schema. */
  query(statement: string): Promise<readonly Record<string, unknown>[]> {
    return this.admin.unsafe(statement.replaceAll("$.", `"${this.schema}".`));
  }

  /** Locks a thread's head, as a slow statement would, until the returned function is called. */
  lockHead(threadId: string): Promise<() => Promise<void>> {
    return this.lock("threads", threadId);
  }

  /** Locks the thread's matching rows in a table until the returned function is called. */
  async lock(table: string, threadId: string, condition = "true"): Promise<() => Promise<void>> {
    const connection = await this.admin.reserve();
    await connection`BEGIN`;
    const rows = `"${this.schema}".${table} WHERE thread_id = $1 AND ${condition}`;
    await connection.unsafe(`SELECT FROM ${rows} FOR UPDATE`, [threadId]);
    const release = async () => {
      if (!this.#locks.delete(release)) return;
      await connection`ROLLBACK`;
      connection.release();
    };
    this.#locks.add(release);
    return release;
  }

  /** Waits until `count` statements are blocked on a lock, and returns their backend PIDs. */
  async waitForBlocked(count: number): Promise<readonly number[]> {
    return until(
      async () => {
        const rows = await this.admin<{ pid: number }[]>`SELECT pid FROM pg_stat_activity
          WHERE wait_event_type = 'Lock' AND datname = current_database()`;
        return rows.length >= count ? rows.map(({ pid }) => pid) : false;
      },
      { what: `${count} statements that wait for a lock`, timeoutMs: 5_000 },
    );
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const release of this.#locks) await release();
    for (const saver of this.#savers) await saver.close();
    await this.admin.unsafe(`DROP SCHEMA IF EXISTS "${this.schema}" CASCADE`);
    await this.admin.end();
  }
}

/** A TCP proxy that can drop responses, stop forwarding or refuse connections. */
export class PostgresProxy {
  /** The URL that connects through this proxy. */
  readonly url: string;
  /** Called for each statement's response. Returning false drops it and closes the connection. */
  onResponse: () => boolean = () => true;
  /** The server for new connections. */
  target: URL;
  readonly #listener: Server;
  readonly #sockets: Set<Socket> = new Set();
  readonly #silent: Set<Socket> = new Set();

  private constructor(target: URL, listener: Server, port: number) {
    const url = new URL(target);
    url.port = String(port);
    this.url = url.href;
    this.target = target;
    this.#listener = listener;
    listener.on("connection", (client) => this.#accept(client));
  }

  static async to(target: string): Promise<PostgresProxy> {
    const listener = createServer();
    await new Promise<void>((resolve) => listener.listen(0, "127.0.0.1", resolve));
    const address = listener.address();
    return new PostgresProxy(new URL(target), listener, typeof address === "object" && address ? address.port : 0);
  }

  /** The number of connections that still forward data. */
  get size(): number {
    return this.#sockets.size / 2;
  }

  /** Closes all current connections, but accepts new ones. */
  cut(): void {
    for (const socket of this.#sockets) socket.destroy();
  }

  /** Stops forwarding on the current connections without closing them. */
  silence(): void {
    for (const socket of this.#sockets) {
      socket.pause();
      this.#silent.add(socket);
    }
    this.#sockets.clear();
  }

  /** Refuses connections until the returned function is called. */
  async refuse(): Promise<() => Promise<void>> {
    const { port } = new URL(this.url);
    const closed = new Promise((resolve) => this.#listener.close(resolve));
    this.cut();
    await closed;
    return () => new Promise((resolve) => this.#listener.listen(Number(port), "127.0.0.1", resolve));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const socket of [...this.#sockets, ...this.#silent]) socket.destroy();
    if (this.#listener.listening) await new Promise((resolve) => this.#listener.close(resolve));
  }

  #accept(client: Socket): void {
    const server = dial(Number(this.target.port), this.target.hostname);
    for (const [socket, other] of [[client, server] as const, [server, client] as const]) {
      this.#sockets.add(socket);
      socket.on("error", () => {});
      socket.once("close", () => {
        this.#sockets.delete(socket);
        other.destroy();
      });
    }
    client.on("data", (data) => server.write(data));
    server.on("data", (data) => {
      if (!hasCommandComplete(data) || this.onResponse()) client.write(data);
      else client.destroy();
    });
  }
}

/** Checks for a CommandComplete message, which shows that a statement was executed and not just parsed. */
function hasCommandComplete(data: Buffer): boolean {
  for (let at = 0; at + 5 <= data.length; at += 1 + data.readUInt32BE(at + 1)) {
    if (data[at] === 0x43) return true;
  }
  return false;
}

/** A dedicated server that a test can crash, stop and restart with the same data and port. */
export class RestartableServer {
  readonly url: string;
  readonly #first: PostgresServer;
  readonly #command: readonly string[];
  readonly #folder: string;
  #pid: number;
  #restarted: ChildProcess | undefined;

  private constructor(first: PostgresServer, folder: string, pid: number, command: readonly string[]) {
    this.url = first.url;
    this.#first = first;
    this.#folder = folder;
    this.#pid = pid;
    this.#command = command;
    process.on("exit", () => this.#restarted?.kill("SIGKILL"));
  }

  static async start(): Promise<RestartableServer> {
    const first = await startPostgres();
    const sql = postgres(first.url, { max: 1 });
    const [row] = await sql`SELECT current_setting('data_directory') AS folder, pg_read_file('postmaster.pid') AS pid,
      pg_read_file('postmaster.opts') AS command`;
    await sql.end();
    const words = [...String(row?.command).matchAll(/"([^"]*)"|(\S+)/g)].map(
      ([, quoted, plain]) => quoted ?? plain ?? "",
    );
    return new RestartableServer(first, String(row?.folder), Number.parseInt(row?.pid, 10), words);
  }

  /** Writes files to the data directory as its owner, applies the settings and reloads the configuration. */
  async configure(files: Readonly<Record<string, string>>, settings: Readonly<Record<string, string>>): Promise<void> {
    const { uid, gid } = statSync(this.#folder);
    for (const [name, text] of Object.entries(files)) {
      const path = join(this.#folder, name);
      writeFileSync(path, text, { mode: 0o600 });
      chownSync(path, uid, gid);
    }
    const sql = postgres(this.url, { max: 1 });
    for (const [name, value] of Object.entries(settings)) await sql.unsafe(`ALTER SYSTEM SET ${name} = '${value}'`);
    await sql`SELECT pg_reload_conf()`;
    await sql.end();
  }

  /** Starts a standby that uses streaming replication. */
  async startStandby(): Promise<Standby> {
    const home = mkdtempSync(join(tmpdir(), "agentmatic-follower-"));
    const data = join(home, "data");
    const sql = postgres(this.url, { max: 1 });
    await sql`SELECT pg_backup_start('follower', true)`;
    cpSync(this.#folder, data, { recursive: true, filter: (path) => !/postmaster\.(pid|opts)$/.test(path) });
    const [row] = await sql`SELECT labelfile FROM pg_backup_stop(false)`;
    await sql.end();
    const { hostname, port, username, password } = new URL(this.url);
    const source = `host=${hostname} port=${port} user=${username} password=${password}`;
    writeFileSync(join(data, "backup_label"), String(row?.labelfile));
    writeFileSync(join(data, "standby.signal"), "");
    writeFileSync(join(data, "postgresql.auto.conf"), `primary_conninfo = '${source}'\n`);
    const { uid, gid } = statSync(this.#folder);
    for (const path of [
      home,
      data,
      ...readdirSync(data, { recursive: true }).map((name) => join(data, String(name))),
    ]) {
      chownSync(path, uid, gid);
    }
    chmodSync(data, 0o700);
    const standbyPort = await freePort();
    const [program = "", ...args] = this.#command.map((word) =>
      word === this.#folder ? data : word.replace(/^port=.*/, `port=${standbyPort}`),
    );
    const env = { ...process.env, LC_ALL: "C" };
    const child = spawn(program, args, { uid, gid, cwd: data, env, stdio: "ignore" });
    const kill = () => child.kill("SIGKILL");
    process.on("exit", kill);
    const url = new URL(this.url);
    url.port = String(standbyPort);
    return {
      url: url.href,
      [Symbol.asyncDispose]: async () => {
        process.removeListener("exit", kill);
        if (child.exitCode === null && child.signalCode === null) {
          const exited = new Promise((resolve) => child.once("exit", resolve));
          child.kill("SIGQUIT");
          await exited;
        }
        rmSync(home, { recursive: true, force: true });
      },
    };
  }

  /** SIGQUIT simulates a crash, and SIGINT shuts down cleanly. */
  async stop(signal: "SIGQUIT" | "SIGINT"): Promise<void> {
    process.kill(this.#pid, signal);
    await until(() => !isRunning(this.#pid), { what: "the server to exit" });
  }

  /** Does not wait for recovery, during which the server refuses connections. */
  restart(): void {
    const [program = "", ...args] = this.#command;
    const { uid, gid } = statSync(this.#folder);
    const env = { ...process.env, LC_ALL: "C" };
    this.#restarted = spawn(program, args, { uid, gid, cwd: this.#folder, env, stdio: "ignore" });
    this.#pid = this.#restarted.pid ?? 0;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const restarted = this.#restarted;
    if (restarted && restarted.exitCode === null && restarted.signalCode === null) {
      const exited = new Promise((resolve) => restarted.once("exit", resolve));
      restarted.kill("SIGQUIT");
      await exited;
    }
    await this.#first.stop();
  }
}

export interface Standby extends AsyncDisposable {
  readonly url: string;
}

function isRunning(pid: number): boolean {
  try {
    process.kill(pid, 0);
    return true;
  } catch {
    return false;
  }
}
