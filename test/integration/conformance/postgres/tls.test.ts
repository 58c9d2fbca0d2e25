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
import { errorWith } from "../../../support/error-matchers.ts";
import { run } from "../../../support/process.ts";
import { runtimes } from "../../../support/runtimes.ts";
import { RestartableServer } from "./fixture.ts";

const folder = join(import.meta.dirname, "../../../fixtures/tls");
const caFile = join(folder, "server.crt");
const names = ["DATABASE_URL", "PGSSLMODE", "PGSSLROOTCERT", "PGSSLCERT", "PGSSLKEY"];

let server: RestartableServer;
/** Uses the host name in the certificate. */
let url: string;

beforeAll(async () => {
  server = await RestartableServer.start();
  const readFixture = (name: string) => readFileSync(join(folder, name), "utf8");
  const files = {
    "server.crt": readFixture("server.crt"),
    "server.key": readFixture("server.key"),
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

async function setUpAndAdmit(saver: PostgresSaver): Promise<void> {
  try {
    await saver.setup();
    await admitRun(saver);
  } finally {
    await saver.close();
  }
}

test.each(["require", "prefer", `verify-full&sslrootcert=${caFile}`, `verify-ca&sslrootcert=${caFile}`])(
  "connects with sslmode=%s",
  (mode) => setUpAndAdmit(PostgresSaver.fromUrl(`${url}?sslmode=${mode}`)),
);

test("rejects an untrusted certificate and one for another host", async () => {
  const untrusted = { code: "FailedPrecondition", message: expect.stringMatching(/SELF_SIGNED_CERT/) };
  await expect(setUpAndAdmit(PostgresSaver.fromUrl(`${url}?sslmode=verify-full`))).rejects.toMatchObject(untrusted);
  const elsewhere = `${server.url}?sslmode=verify-full&sslrootcert=${caFile}`;
  await expect(setUpAndAdmit(PostgresSaver.fromUrl(elsewhere))).rejects.toThrow(
    errorWith("FailedPrecondition", {}, "ERR_TLS_CERT_ALTNAME_INVALID"),
  );
  await setUpAndAdmit(PostgresSaver.fromUrl(elsewhere.replace("verify-full", "verify-ca")));
});

test("channel_binding=require verifies the certificate and host name, and logs that", async () => {
  const log = vi.fn();
  const connect = (base: string, more = "") =>
    setUpAndAdmit(
      PostgresSaver.fromUrl(`${base}?sslmode=require&channel_binding=require${more}`, {
        ports: { ...systemPorts, logger: { log } },
      }),
    );
  await connect(url, `&sslrootcert=${caFile}`);
  expect(log).toHaveBeenCalledExactlyOnceWith("warn", expect.stringContaining("verify-full"));
  await expect(connect(url)).rejects.toMatchObject({ code: "FailedPrecondition" });
  await expect(connect(server.url, `&sslrootcert=${caFile}`)).rejects.toMatchObject({ code: "FailedPrecondition" });
});

test.each(["ssl=true", "sslaccept=strict"])("%s verifies the certificate", async (query) => {
  await expect(setUpAndAdmit(PostgresSaver.fromUrl(`${url}?${query}`))).rejects.toMatchObject({
    code: "FailedPrecondition",
  });
});

test("falls back to plaintext if pg_hba.conf rejects TLS, unless TLS is required", async () => {
  await setUpAndAdmit(PostgresSaver.fromUrl(`${url}?dbname=template1`));
  await expect(setUpAndAdmit(PostgresSaver.fromUrl(`${url}?dbname=template1&sslmode=require`))).rejects.toMatchObject({
    code: "Unauthenticated",
  });
});

test("uses TLS unless sslmode disables it", async () => {
  await setUpAndAdmit(PostgresSaver.fromUrl(url));
  await expect(setUpAndAdmit(PostgresSaver.fromUrl(`${url}?sslmode=disable`))).rejects.toMatchObject({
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
  await expect(setUpAndAdmit(PostgresSaver.fromEnv())).rejects.toMatchObject({ code: "FailedPrecondition" });
  vi.stubEnv("PGSSLROOTCERT", caFile);
  await setUpAndAdmit(PostgresSaver.fromEnv());
  vi.stubEnv("DATABASE_URL", undefined);
  const { hostname, port, username, password, pathname } = new URL(url);
  const pg = { PGHOST: hostname, PGPORT: port, PGUSER: username, PGPASSWORD: password, PGDATABASE: pathname.slice(1) };
  for (const [name, value] of Object.entries(pg)) vi.stubEnv(name, value);
  await setUpAndAdmit(PostgresSaver.fromEnv());
});

test("uses the TLS settings of a user-supplied pool", async () => {
  const sql = postgres(url, { max: 2, ssl: { ca: readFileSync(caFile, "utf8") } });
  await setUpAndAdmit(new PostgresSaver({ sql, connections: 2 }));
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
  expect(() => PostgresSaver.fromUrl(several)).toThrow(errorWith("InvalidArgument", { field: "sslmode" }, "127.0.0.1"));
  expect(resolveTls({}, {})).toBeUndefined();
  expect(resolveTls({ sslmode: "disable" }, { PGSSLMODE: "require" })).toBe(false);
  expect(resolveTls({ sslrootcert: "system" })).toEqual({ rejectUnauthorized: true });
  expect(resolveTls({ sslmode: "require", sslrootcert: caFile })).toMatchObject({ rejectUnauthorized: true });
});

// Destroying only the underlying socket would fail a later handshake write with no handler, crashing the process.
test("close() destroys the TLS socket during a handshake", async () => {
  const fakeServer = createServer().listen(0, "127.0.0.1");
  await once(fakeServer, "listening");
  const saver = new PostgresSaver({
    url: `postgres://me@127.0.0.1:${(fakeServer.address() as AddressInfo).port}/db?sslmode=require`,
  });
  const rejection = expect(saver.identity()).rejects.toThrow(errorWith("Unavailable", { reason: "closed" }));
  const [socket] = (await once(fakeServer, "connection")) as [Socket];
  await once(socket, "data");
  socket.write("S");
  await once(socket, "data");
  const destroy = vi.spyOn(TLSSocket.prototype, "destroy");
  const closing = saver.close();
  const destroyCalls = destroy.mock.calls.length;
  destroy.mockRestore();
  await Promise.all([closing, rejection]);
  socket.destroy();
  fakeServer.close();
  expect(destroyCalls).toBeGreaterThan(0);
});
