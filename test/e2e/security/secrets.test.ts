/** Plants canaries in every secret setting, then searches the help and error output of each command for them. */
import { randomBytes } from "node:crypto";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, it, test } from "vitest";
import { bundled } from "../../support/bundle.ts";
import { freePort } from "../../support/free-port.ts";
import { certificate } from "../../support/network/tls.ts";
import { refusingAddress } from "../../support/network/unreachable.ts";
import { createDatabase } from "../../support/postgres.ts";
import { run, start } from "../../support/process.ts";
import { sharedRedis } from "../../support/redis.ts";
import { until } from "../../support/wait.ts";
import { CanarySecrets } from "./canary-secrets.ts";

const graphs = bundled("test/fixtures/graphs.ts");
const folder = mkdtempSync(join(tmpdir(), "agentmatic-secrets-"));
const canaries = new CanarySecrets();
const password = canaries.plant("store password");
const token = canaries.plant("token");
const encodedPassword = encodeURIComponent(password);
const encryptionKey = randomBytes(32);
canaries.add("encryption key", encryptionKey);
const keyText = readFileSync(certificate.worker.key, "utf8");
const keyBody = keyText.split("\n").slice(1, -2).join("\n");
canaries.add("TLS key", keyBody.split("\n")[0]!);

/** Every process under test gets this environment. */
const secrets: Record<string, string> = {
  AGENTMATIC_TOKEN: token,
  AGENTMATIC_ENCRYPTION_KEYS: `k1:${encryptionKey.toString("base64")}`,
  AGENTMATIC_WEBHOOK_SECRET: canaries.plant("webhook secret"),
  AGENTMATIC_ETCD_USER: "root",
  AGENTMATIC_ETCD_PASSWORD: canaries.plant("etcd password"),
  AWS_ACCESS_KEY_ID: "reader",
  AWS_SECRET_ACCESS_KEY: canaries.plant("S3 key"),
  AWS_SESSION_TOKEN: canaries.plant("S3 session"),
  PGPASSWORD: canaries.plant("PGPASSWORD"),
  UPSTASH_REDIS_REST_TOKEN: canaries.plant("Upstash token"),
  OTEL_EXPORTER_OTLP_HEADERS: `authorization=${encodeURIComponent(`Bearer ${canaries.plant("OTLP header")}`)}`,
  AGENTMATIC_LOG: "debug",
  NODE_NO_WARNINGS: "1",
  NODE_COMPILE_CACHE: join(tmpdir(), "agentmatic-compile-cache"),
};

const file = (name: string, text: string): string => {
  writeFileSync(join(folder, name), text);
  return join(folder, name);
};

let redis: URL;
let postgres: URL;

beforeAll(async () => {
  redis = new URL(await sharedRedis());
  postgres = new URL(await createDatabase());
});
afterAll(() => rmSync(folder, { recursive: true, force: true }));

test("a canary is detected in every encoding", () => {
  const detector = new CanarySecrets();
  const text = detector.plant("x");
  for (const [form, encoded] of [
    ["plain", text],
    ["URL-encoded", encodeURIComponent(text)],
    ["hex", Buffer.from(text).toString("hex")],
    ["base64", Buffer.from(text).toString("base64")],
    ["base64", Buffer.from(`me:${text}`).toString("base64")],
    ["base64", Buffer.from(`user:${text} `).toString("base64")],
    ["base64url", Buffer.from(`${text}, and more`).toString("base64url")],
  ] as const) {
    expect(detector.findIn(`before ${encoded} behind`), encoded).toContain(`x (${form})`);
  }
  expect(detector.findIn("nothing of it")).toEqual([]);
});

interface StartupCase {
  readonly args: () => readonly string[];
  readonly env?: () => Record<string, string>;
  readonly expected: RegExp;
}

const worker = (...args: readonly string[]) => ["agentmatic-worker.ts", ...args];
const serving = ["--graphs", graphs, "--listen", "127.0.0.1:0"];
const command = (...args: readonly string[]) => ["agentmatic.ts", ...args];
const peerAddress = `127.0.0.1:${await freePort()}`;
const unreachableUrl = `postgres://me:${encodedPassword}@${refusingAddress}/db`;

const startupCases: Readonly<Record<string, StartupCase>> = {
  help: { args: () => worker("--help"), expected: /--tokens <file>/ },
  "import help with a store in the environment": {
    args: () => command("import", "--help"),
    env: () => ({ AGENTMATIC_STORE: unreachableUrl }),
    expected: /--to <url>/,
  },
  "a misspelled flag": { args: () => worker(`--stor=${unreachableUrl}`), expected: /unknown option '--stor/ },
  "a URL without its flag": { args: () => worker(unreachableUrl), expected: /argument.*--help/ },
  "a URL as an address": { args: () => worker("--listen", unreachableUrl), expected: /--listen/ },
  "a token as a number": { args: () => worker("--slots", token), expected: /--slots/ },
  "a password as the consensus backend": { args: () => worker("--consensus", password), expected: /Allowed choices/ },
  "a URL as a peer": {
    args: () => worker("--peers", unreachableUrl, ...serving, "--store", "memory:"),
    expected: /peers/,
  },
  "a token in place of its file": {
    args: () => worker(...serving, "--store", "memory:", "--tokens", token),
    expected: /--tokens/,
  },
  "a token file line without a name": {
    args: () => worker(...serving, "--store", "memory:", "--tokens", file("nameless", `${token} read\n`)),
    expected: /nameless/,
  },
  "a TLS key in place of its file": {
    args: () => worker(...serving, "--store", "memory:", "--tls-cert", certificate.worker.cert),
    env: () => ({ AGENTMATIC_TLS_KEY: keyBody }),
    expected: /tls/,
  },
  "a truncated TLS key": {
    args: () => worker(...serving, "--store", "memory:", "--tls-cert", certificate.worker.cert),
    env: () => ({ AGENTMATIC_TLS_KEY: keyText.slice(0, 200) }),
    expected: /tls/,
  },
  "JWT keys in place of their file": {
    args: () =>
      worker(
        ...serving,
        "--store",
        "memory:",
        "--jwt-keys",
        `{"k":"${token}"}`,
        "--jwt-issuer",
        "i",
        "--jwt-audience",
        "a",
      ),
    expected: /--jwt-keys/,
  },
  "an encryption key without an id": {
    args: () => worker(...serving, "--store", "memory:"),
    env: () => ({ AGENTMATIC_ENCRYPTION_KEYS: encryptionKey.toString("base64") }),
    expected: /AGENTMATIC_ENCRYPTION_KEYS/,
  },
  "an encryption key that is too long": {
    args: () => worker(...serving, "--store", "memory:"),
    env: () => ({ AGENTMATIC_ENCRYPTION_KEYS: `k1:${encryptionKey.toString("base64").slice(0, -1)}AAAA` }),
    expected: /AGENTMATIC_ENCRYPTION_KEYS/,
  },
  "a store of an unknown kind": {
    args: () => worker("--migrate", "--store", `mysql://me:${encodedPassword}@h/db`),
    expected: /--store/,
  },
  "a store URL with an unknown parameter": {
    args: () => worker("--migrate", "--store", `${unreachableUrl}?agentmatic_x=1`),
    expected: /agentmatic_x/,
  },
  "a malformed store URL": {
    args: () => worker("--migrate", "--store", `postgres://me:${password}@[::/db`),
    expected: /postgres|store/i,
  },
  "an unreachable Postgres": {
    args: () => worker("--migrate", "--store", unreachableUrl),
    expected: /ECONNREFUSED/,
  },
  "a wrong Postgres password": {
    args: () =>
      worker("--migrate", "--store", `postgres://postgres:${encodedPassword}@${postgres.host}${postgres.pathname}`),
    expected: /28P01/,
  },
  "an unreachable Redis": {
    args: () => worker("--migrate", "--store", `redis://me:${encodedPassword}@${refusingAddress}`),
    expected: /ECONNREFUSED/,
  },
  "a wrong Redis password": {
    args: () => worker("--migrate", "--store", `redis://alice:${encodedPassword}@${redis.host}`),
    expected: /WRONGPASS/,
  },
  "an unreachable Upstash": {
    args: () => worker("--migrate", "--store", `upstash+http://:${encodedPassword}@${refusingAddress}`),
    expected: /ECONNREFUSED/,
  },
  "an unreachable S3": {
    args: () =>
      worker(
        "--migrate",
        "--store",
        `s3://bucket?endpoint=${encodeURIComponent(`http://${refusingAddress}`)}&path_style=true`,
      ),
    expected: /ECONNREFUSED/,
  },
  "S3 with a key in its endpoint": {
    args: () =>
      worker(
        "--migrate",
        "--store",
        `s3://bucket?endpoint=${encodeURIComponent(`http://me:${encodedPassword}@${refusingAddress}`)}`,
      ),
    expected: /endpoint: .*AWS_ACCESS_KEY_ID/,
  },
  "an etcd URL with a password": {
    args: () =>
      worker(
        ...[
          "--graphs",
          graphs,
          "--listen",
          peerAddress,
          "--store",
          `sqlite://${folder}/etcd.db`,
          "--peers",
          peerAddress,
        ],
        ...["--consensus", "etcd", "--etcd", `http://root:${encodedPassword}@${refusingAddress}`],
      ),
    expected: /etcd/,
  },
  "graphs that throw while they load": {
    args: () =>
      worker(
        "--listen",
        "127.0.0.1:0",
        "--store",
        unreachableUrl,
        "--graphs",
        file("throws.ts", 'throw new Error("broken");'),
      ),
    expected: /broken/,
  },
  "an uncaught error": {
    args: () => {
      const late = 'setImmediate(() => { throw new Error("late"); }); await new Promise(() => {});';
      return worker("--listen", "127.0.0.1:0", "--store", unreachableUrl, "--graphs", file("late.ts", late));
    },
    expected: /late/,
  },
  doctor: {
    args: () => command("doctor", `http://me:${encodedPassword}@${refusingAddress}/metrics`),
    expected: /doctor|metrics/,
  },
  "a server URL with a password": {
    args: () => command("--server", `https://me:${encodedPassword}@${refusingAddress}`, "runs", "list"),
    expected: /address: /,
  },
  "a misspelled subcommand flag": {
    args: () => command("runs", "list", `--tokn=${token}`),
    expected: /unknown option/,
  },
  "a token as a subcommand": { args: () => command(token), expected: /unknown command/ },
  "dev with an unreachable store": {
    args: () => command("dev", graphs, "--store", unreachableUrl, "--listen", "127.0.0.1:0"),
    expected: /ECONNREFUSED/,
  },
  "a misspelled import flag": {
    args: () => command("import", "--from", "sqlite:a", `--too=${unreachableUrl}`),
    expected: /unknown option/,
  },
  "an import from an unreachable database": {
    args: () => command("import", "--from", unreachableUrl, "--to", `sqlite://${folder}/to.db`),
    expected: /from: .*database/,
  },
};

describe("a process that exits at startup prints no secret", () => {
  it.concurrent.each(
    Object.entries(startupCases).map(([what, startupCase], index) => ({ what, ...startupCase, index })),
  )("$what", async ({ args, env, expected, index }) => {
    const [program = "", ...rest] = args();
    const childEnv = { ...secrets, AGENTMATIC_LOG_FORMAT: index % 2 ? "json" : "text", ...env?.() };
    const { output } = await run(process.execPath, [bundled(`bin/${program}`), ...rest], {
      cwd: folder,
      env: childEnv,
    });
    expect(output).toMatch(expected);
    expect(canaries.findIn(output), output).toEqual([]);
  });
});

test.runIf(process.platform === "linux")("a command hides its arguments from the machine's other users", async () => {
  const server = createServer((_request, response) => response.end());
  await new Promise<void>((done) => server.listen(0, "127.0.0.1", done));
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/metrics?key=${encodeURIComponent(token)}`;
  await using child = await start(process.execPath, [bundled("bin/agentmatic.ts"), "doctor", url]);
  const commandLine = () => readFileSync(`/proc/${child.pid}/cmdline`, "utf8");
  await until(() => commandLine().startsWith("agentmatic"), { what: "the process title to change" });
  expect(canaries.findIn(commandLine())).toEqual([]);
  server.closeAllConnections();
  server.close();
});
