import { spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { connect } from "node:net";
import { join } from "node:path";
import { createInterface } from "node:readline";
import postgres from "postgres";
import { findBinaries, type PostgresTool } from "./postgres/postgres-binaries.ts";
import { assertToolsAllowed, requireTool } from "./tools.ts";

export interface PostgresServer {
  /** A superuser's URL; its path names the database `postgres`. */
  url: string;
  stop(): Promise<void>;
}

/**
 * Starts an empty Postgres server with fsync on, on a free loopback port. This takes one to two seconds. The server
 * stops when this process ends, even if it is killed.
 */
export async function startPostgres(tool: PostgresTool = "postgres"): Promise<PostgresServer> {
  requireTool(tool, () => findBinaries(tool));
  const supervisor = spawn(process.execPath, [join(import.meta.dirname, "postgres/postgres-supervisor.ts"), tool], {
    // A separate process group lets Ctrl-C stop the tests before the server.
    detached: true,
    stdio: ["pipe", "pipe", "inherit"],
    env: { ...process.env, NODE_NO_WARNINGS: "1" },
  });
  const closed = new Promise<void>((resolve) => supervisor.once("close", () => resolve()));
  const stop = async (): Promise<void> => {
    supervisor.ref();
    supervisor.stdin.end();
    await closed;
  };
  for await (const line of createInterface({ input: supervisor.stdout })) {
    const [, status, rest = ""] = /^(ready|failed) (.*)$/.exec(line) ?? [];
    if (status === "failed") {
      await stop();
      throw new Error(JSON.parse(rest) as string);
    }
    if (status === "ready") {
      // A process that forgets to stop its server can still end, and the server ends with it.
      supervisor.unref();
      for (const pipe of [supervisor.stdin, supervisor.stdout]) (pipe as unknown as { unref(): void }).unref();
      return { url: rest, stop };
    }
  }
  throw new Error("The Postgres supervisor exited without reporting a status.");
}

/**
 * Creates an empty database and returns its URL. Uses AGENTMATIC_TEST_POSTGRES if set, and otherwise a server shared by
 * the vitest run (see runner/global-setup.ts) or, outside vitest, by this process.
 */
export function createDatabase(): Promise<string> {
  assertToolsAllowed("postgres");
  const broker = process.env.AGENTMATIC_TEST_BROKER;
  if (broker) return requestFromBroker(broker);
  processServer ??= new SharedServer();
  return processServer.createDatabase();
}

let processServer: SharedServer | undefined;

/** A server that starts on first use. With an external server, `stop` only drops the databases created here. */
export class SharedServer {
  readonly #externalUrl: string | undefined = process.env.AGENTMATIC_TEST_POSTGRES;
  readonly #databases: string[] = [];
  #starting: Promise<PostgresServer> | undefined;

  async createDatabase(): Promise<string> {
    const { url } = await this.#server();
    const name = `agentmatic_test_${randomBytes(6).toString("hex")}`;
    await administer(url, (sql) => sql`CREATE DATABASE ${sql(name)}`);
    this.#databases.push(name);
    const database = new URL(url);
    database.pathname = `/${name}`;
    return database.href;
  }

  async stop(): Promise<void> {
    const server = await this.#starting?.catch(() => undefined);
    if (!server) return;
    if (this.#externalUrl) {
      await administer(server.url, async (sql) => {
        for (const name of this.#databases) await sql`DROP DATABASE IF EXISTS ${sql(name)} WITH (FORCE)`;
      });
    }
    await server.stop();
  }

  #server(): Promise<PostgresServer> {
    const externalUrl = this.#externalUrl;
    this.#starting ??= externalUrl ? Promise.resolve({ url: externalUrl, stop: async () => {} }) : startPostgres();
    return this.#starting;
  }
}

async function administer(url: string, work: (sql: postgres.Sql) => Promise<unknown>): Promise<void> {
  const sql = postgres(url, { max: 1, onnotice: () => {} });
  try {
    await work(sql);
  } finally {
    await sql.end();
  }
}

function requestFromBroker(path: string): Promise<string> {
  return new Promise((resolve, reject) => {
    let response = "";
    const socket = connect(path);
    socket.setEncoding("utf8").on("data", (text: string) => {
      response += text;
    });
    socket.once("error", reject);
    socket.once("end", () => {
      const { url, error } = JSON.parse(response || '{"error":"the test run is over"}') as {
        url?: string;
        error?: string;
      };
      if (url) resolve(url);
      else reject(new Error(error));
    });
  });
}
