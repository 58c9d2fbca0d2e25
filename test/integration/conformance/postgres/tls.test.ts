// TLS settings from the URL and the environment, against a server that requires TLS.

import { once } from "node:events";
import { readFileSync } from "node:fs";
import { type AddressInfo, createServer, type Socket } from "node:net";
import { join } from "node:path";
import { TLSSocket } from "node:tls";
import postgres from "postgres";
import { afterAll, afterEach, beforeAll, expect, test, vi } from "vitest";
import { resolveTls } from "../../../../adapters/postgres/connection/tls.ts";
import { PostgresSaver } from "../../../../adapters/postgres/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { admitRun } from "../../../../src/testing/conformance/fixtures.ts";
import { run } from "../../../support/process.ts";
import { runtimes } from "../../../support/runtimes.ts";
import { errorWith } from "../error-with.ts";
import { OwnServer } from "./fixture.ts";

const folder = join(import.meta.dirname, "../../../fixtures/tls");
const authority = join(folder, "server.crt");
const names = ["DATABASE_URL", "PGSSLMODE", "PGSSLROOTCERT", "PGSSLCERT", "PGSSLKEY"];

let server: OwnServer;
/** Uses the host name in the certificate. */
let url: string;

beforeAll(async () => {
  server = await OwnServer.start();
  const own = (name: string) => readFileSync(join(folder, name), "utf8");
  const files = {
    "server.crt": own("server.crt"),
    "server.key": own("server.key"),
    "pg_hba.conf": [
      "hostnossl template1 all 127.0.0.1/32 scram-sha-256",
      "hostssl template1 all 127.0.0.1/32 reject",
      "hostssl all all 127.0.0.1/32 scram-sha-256",
    ].join("\n"),
  };
  await server.configure(files, { ssl: "on" });
  url = server.url.replace("127.0.0.1", "localhost");
}, 60_000);
afterAll(() => server?.[Symbol.asyncDispose]());
afterEach(() => {
  vi.unstubAllEnvs();
});

async function works(saver: PostgresSaver): Promise<void> {
  try {
    await saver.setup();
    await admitRun(saver);
  } finally {
    await saver.close();
  }
}

test.each(["require", "prefer", `verify-full&sslrootcert=${authority}`, `verify-ca&sslrootcert=${authority}`])(
  "connects with sslmode=%s",
  (mode) => works(PostgresSaver.fromUrl(`${url}?sslmode=${mode}`)),
);

test("rejects an untrusted certificate and one for another host", async () => {
  const refused = { code: "FailedPrecondition", message: expect.stringMatching(/SELF_SIGNED_CERT/) };
  await expect(works(PostgresSaver.fromUrl(`${url}?sslmode=verify-full`))).rejects.toMatchObject(refused);
  const elsewhere = `${server.url}?sslmode=verify-full&sslrootcert=${authority}`;
  await expect(works(PostgresSaver.fromUrl(elsewhere))).rejects.toThrow(/ERR_TLS_CERT_ALTNAME_INVALID/);
  await works(PostgresSaver.fromUrl(elsewhere.replace("verify-full", "verify-ca")));
});

test("channel_binding=require verifies the certificate and host name, and logs that", async () => {
  const log = vi.fn();
  const connect = (base: string, more = "") =>
    works(
      PostgresSaver.fromUrl(`${base}?sslmode=require&channel_binding=require${more}`, {
        ports: { ...systemPorts, logger: { log } },
      }),
    );
  await connect(url, `&sslrootcert=${authority}`);
  expect(log).toHaveBeenCalledExactlyOnceWith("warn", expect.stringContaining("verify-full"));
  await expect(connect(url)).rejects.toMatchObject({ code: "FailedPrecondition" });
  await expect(connect(server.url, `&sslrootcert=${authority}`)).rejects.toMatchObject({ code: "FailedPrecondition" });
});

test.each(["ssl=true", "sslaccept=strict"])("%s verifies the certificate", async (query) => {
  await expect(works(PostgresSaver.fromUrl(`${url}?${query}`))).rejects.toMatchObject({ code: "FailedPrecondition" });
});

test("falls back to plaintext if pg_hba.conf rejects TLS, unless TLS is required", async () => {
  await works(PostgresSaver.fromUrl(`${url}?dbname=template1`));
  await expect(works(PostgresSaver.fromUrl(`${url}?dbname=template1&sslmode=require`))).rejects.toMatchObject({
    code: "Unauthenticated",
  });
});

test("uses TLS unless sslmode disables it", async () => {
  await works(PostgresSaver.fromUrl(url));
  await expect(works(PostgresSaver.fromUrl(`${url}?sslmode=disable`))).rejects.toMatchObject({
    code: "Unauthenticated",
  });
});

test.each(runtimes())("negotiates TLS by default on $name", async ({ command }) => {
  const { cmd, args } = command([
    join(import.meta.dirname, "../../../../bin/agentmatic-worker.ts"),
    "--migrate",
    "--store",
    server.url,
  ]);
  const { code, output } = await run(cmd, args);
  expect(code, output).toBe(0);
});

test("reads TLS settings from the environment if the URL has none", async () => {
  for (const name of names) vi.stubEnv(name, undefined);
  vi.stubEnv("DATABASE_URL", url);
  vi.stubEnv("PGSSLMODE", "verify-full");
  await expect(works(PostgresSaver.fromEnv())).rejects.toMatchObject({ code: "FailedPrecondition" });
  vi.stubEnv("PGSSLROOTCERT", authority);
  await works(PostgresSaver.fromEnv());
  vi.stubEnv("DATABASE_URL", undefined);
  const { hostname, port, username, password, pathname } = new URL(url);
  const pg = { PGHOST: hostname, PGPORT: port, PGUSER: username, PGPASSWORD: password, PGDATABASE: pathname.slice(1) };
  for (const [name, value] of Object.entries(pg)) vi.stubEnv(name, value);
  await works(PostgresSaver.fromEnv());
});

test("uses the TLS settings of a user-supplied pool", async () => {
  const sql = postgres(url, { max: 2, ssl: { ca: readFileSync(authority, "utf8") } });
  await works(new PostgresSaver({ sql, connections: 2 }));
  await sql.end();
});

test("rejects invalid TLS settings by name", () => {
  for (const [query, field] of [
    ["sslmode=always", "sslmode"],
    ["sslmode=verify-full&sslrootcert=/no/such/file", "sslrootcert"],
    ["sslmode=disable&channel_binding=require", "channel_binding"],
  ] as const) {
    expect(() => PostgresSaver.fromUrl(`${url}?${query}`), query).toThrow(
      expect.objectContaining({ code: "InvalidArgument", details: expect.objectContaining({ field }) }),
    );
  }
  const several = `${server.url.replace("127.0.0.1", "localhost:1,127.0.0.1")}?sslmode=verify-full`;
  expect(() => PostgresSaver.fromUrl(several)).toThrow(errorWith("InvalidArgument", { field: "sslmode" }));
  expect(() => PostgresSaver.fromUrl(several)).toThrow("127.0.0.1");
  expect(resolveTls({}, {})).toBeUndefined();
  expect(resolveTls({ sslmode: "disable" }, { PGSSLMODE: "require" })).toBe(false);
  expect(resolveTls({ sslrootcert: "system" })).toEqual({ rejectUnauthorized: true });
  expect(resolveTls({ sslmode: "require", sslrootcert: authority })).toMatchObject({ rejectUnauthorized: true });
});

// Destroying only the underlying socket would fail a later handshake write with no handler, crashing the process.
test("close() destroys the TLS socket during a handshake", async () => {
  const stranger = createServer().listen(0, "127.0.0.1");
  await once(stranger, "listening");
  const saver = new PostgresSaver({
    url: `postgres://me@127.0.0.1:${(stranger.address() as AddressInfo).port}/db?sslmode=require`,
  });
  const asking = expect(saver.identity()).rejects.toThrow(errorWith("FailedPrecondition", { reason: "closed" }));
  const [socket] = (await once(stranger, "connection")) as [Socket];
  await once(socket, "data");
  socket.write("S");
  await once(socket, "data");
  const destroy = vi.spyOn(TLSSocket.prototype, "destroy");
  const closing = saver.close();
  const atOnce = destroy.mock.calls.length;
  destroy.mockRestore();
  await Promise.all([closing, asking]);
  socket.destroy();
  stranger.close();
  expect(atOnce).toBeGreaterThan(0);
});
