/**
 * Plants canaries in a running peer's secrets, state and tool arguments, then searches its output and store for them.
 */
import { createHash, randomBytes } from "node:crypto";
import { mkdtemp, readdir, readFile, rm, writeFile } from "node:fs/promises";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import postgres from "postgres";
import { expect, test } from "vitest";
import { bundled } from "../../support/bundle.ts";
import { freeAddresses } from "../../support/free-port.ts";
import { refusingAddress } from "../../support/network/unreachable.ts";
import { createDatabase } from "../../support/postgres.ts";
import { run, start } from "../../support/process.ts";
import { waitForWorker } from "../../support/readiness.ts";
import { until } from "../../support/wait.ts";
import { CanarySecrets } from "./canary-secrets.ts";

const program = bundled("bin/agentmatic-worker.ts");
const graphs = bundled("test/e2e/security/graphs.ts");

/** Starts an OTLP collector that records raw request bodies. */
async function openCollector() {
  const bodies: string[] = [];
  const server = createServer((request, response) => {
    request.setEncoding("latin1").on("data", (text: string) => bodies.push(text));
    request.on("end", () => response.writeHead(200, { "content-type": "application/x-protobuf" }).end());
  });
  await new Promise<void>((done) => server.listen(0, "127.0.0.1", done));
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    text: () => bodies.join(""),
    async [Symbol.asyncDispose]() {
      server.closeAllConnections();
      await new Promise((done) => server.close(done));
    },
  };
}

/** Returns the store's entire contents as text. */
async function dumpStore(url: string, folder: string): Promise<string> {
  if (url.startsWith("sqlite:")) {
    const files = (await readdir(folder)).filter((name) => name.startsWith("store.db"));
    return (await Promise.all(files.map((name) => readFile(join(folder, name), "latin1")))).join("");
  }
  const sql = postgres(url, { max: 1 });
  try {
    const tables =
      await sql`select schemaname, tablename from pg_tables where schemaname not in ('pg_catalog', 'information_schema')`;
    const texts: string[] = [];
    for (const { schemaname, tablename } of tables)
      texts.push(JSON.stringify(await sql`select t::text as row from ${sql(schemaname)}.${sql(tablename)} t`));
    return texts.join("\n");
  } finally {
    await sql.end();
  }
}

test.each(["sqlite", "postgres"])(
  "%s: a peer leaks no secret through successful runs, failed runs or rejected requests",
  async (kind) => {
    const folder = await mkdtemp(join(tmpdir(), "agentmatic-secrets-"));
    await using collector = await openCollector();
    const canaries = new CanarySecrets();
    const [token, wrong, card] = [canaries.plant("token"), canaries.plant("rejected token"), canaries.plant("state")];
    const [key, signing] = [randomBytes(32), randomBytes(32)];
    canaries.add("webhook secret", signing);
    canaries.add("encryption key", key);
    const store = kind === "sqlite" ? `sqlite://${folder}/store.db` : await createDatabase();
    const { password } = new URL(store);
    if (password) canaries.add("store password", decodeURIComponent(password));
    await writeFile(
      join(folder, "tokens"),
      `app ${token} read,run,work,admin\nviewer ${canaries.plant("viewer's token")} read\n`,
    );
    const [listen = ""] = await freeAddresses(1);
    const env = {
      AGENTMATIC_TOKEN: token,
      AGENTMATIC_TOKENS: join(folder, "tokens"),
      AGENTMATIC_ENCRYPTION_KEYS: `k1:${key.toString("base64")}`,
      AGENTMATIC_WEBHOOK_SECRET: `whsec_${signing.toString("base64")}`,
      AGENTMATIC_WEBHOOK_HOSTS: refusingAddress,
      AGENTMATIC_TELEMETRY_CONTENT: "off",
      AGENTMATIC_LOG: "debug",
      AGENTMATIC_LOG_FORMAT: kind === "sqlite" ? "json" : "text",
      OTEL_EXPORTER_OTLP_ENDPOINT: collector.url,
      OTEL_EXPORTER_OTLP_HEADERS: `authorization=${encodeURIComponent(`Bearer ${canaries.plant("OTLP header")}`)}`,
      NODE_NO_WARNINGS: "1",
      NODE_COMPILE_CACHE: join(tmpdir(), "agentmatic-compile-cache"),
    };
    const flags = ["--store", store, "--graphs", graphs];
    const migrated = await run(process.execPath, [program, "--migrate", ...flags], { env });
    expect(migrated.code, migrated.output).toBe(0);
    const peers = ["--listen", listen, "--peers", listen, "--consensus", "store", "--metrics", "127.0.0.1:0"];
    await using peer = await start(process.execPath, [program, ...flags, ...peers], { env });
    const { metrics } = await waitForWorker(peer, { timeoutMs: 60_000 });
    const operations = async (path: string) => await fetch(`http://${metrics}${path}`);
    await until(async () => (await operations("/readyz")).ok, { what: "the peer to be ready", timeoutMs: 30_000 });

    /** Successful responses may contain state, so only error responses are searched for canaries. */
    const send = async (path: string, body?: object, bearerToken = token) => {
      const headers = { authorization: `Bearer ${bearerToken}`, "content-type": "application/json" };
      const init = body ? { method: "POST", body: JSON.stringify(body) } : {};
      return await (await fetch(`http://${listen}${path}`, { headers, ...init })).text();
    };
    const webhook = `http://${refusingAddress}/hook?key=${encodeURIComponent(canaries.plant("webhook's key"))}`;
    const messages = [{ role: "user", content: `Use card ${card}.` }];
    await send("/runs", { graph: "clerk", runId: "good", threadId: "t1", input: { messages }, webhook });
    await send("/runs", { graph: "failing", runId: "bad", threadId: "t2", input: { card } });
    expect(await send("/runs/good/result")).toContain(`charged ${card}`);
    expect(await send("/runs/bad/result")).toContain("NodeFailed");
    // Waits for the log line of the first failed webhook delivery.
    await peer.line(/\btries"?[:=]1\b/, { timeoutMs: 30_000 });

    const jwt = [{ alg: "HS256" }, { sub: wrong }].map((part) =>
      Buffer.from(JSON.stringify(part)).toString("base64url"),
    );
    const errorResponses = [
      await send("/runs", undefined, wrong),
      await send("/runs/good", undefined, `${jwt.join(".")}.${createHash("sha256").update(wrong).digest("base64url")}`),
      await send("/agentmatic.v1.WorkerService/Execute", { newRun: { graph: "failing" } }, wrong),
      await send("/agentmatic.v1.WorkerService/Execute", { newRun: { graph: 7, input: { card } } }),
      await send("/runs", { graph: "nobody's", input: { card } }),
      await send("/runs", { graph: "clerk", threadId: { card } }),
    ];
    for (const response of errorResponses) expect(response).toMatch(/"(code|error)"/);

    const exposed = {
      "error responses": errorResponses.join("\n"),
      metrics: await (await operations("/metrics")).text(),
      readiness: await (await operations("/readyz")).text(),
      arguments: await readFile(`/proc/${peer.pid}/cmdline`, "latin1").catch(() => ""),
    };
    for (const path of [
      "/",
      "/runs",
      "/runs/good",
      "/metrics/x",
      "/healthz/..%2f",
      "/agentmatic.v1.WorkerService/Execute",
    ])
      expect((await operations(path)).status, path).toBe(404);
    for (const method of ["POST", "PUT", "DELETE", "OPTIONS"])
      expect((await fetch(`http://${metrics}/metrics`, { method })).status, method).toBe(404);
    peer.signal("SIGTERM");
    expect(await peer.exited, peer.output).toEqual({ code: 0, signal: null });
    expect(collector.text()).toContain("agentmatic.tool.call");
    const records = await dumpStore(store, folder);
    expect(records).toContain("good");
    const everything = { ...exposed, output: migrated.output + peer.output, telemetry: collector.text(), records };
    const found = Object.entries(everything).map(([where, text]) => [where, canaries.findIn(text)]);
    expect(found).toEqual(Object.keys(everything).map((where) => [where, []]));
    await rm(folder, { recursive: true, force: true });
  },
  180_000,
);
