/** DATABASE_URL as vendors and ORMs issue it. */

import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { connect, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pipeline } from "node:stream";
import { expect, onTestFinished, test, vi } from "vitest";
import { openStore } from "../../../../adapters/open-store/open-store-from-url.ts";
import { rejectsSessionSettings, toSaverError } from "../../../../adapters/postgres/connection/errors.ts";
import { parseUrl } from "../../../../adapters/postgres/connection/url.ts";
import { admitAndClaim, commitStep } from "../../../../src/testing/conformance/fixtures.ts";
import { createDatabase } from "../../../support/postgres.ts";

const base = await createDatabase();
const { username, password, hostname, port, pathname } = new URL(base);
const database = pathname.slice(1);

/** Commits through the URL and returns the id of the store that it leads to. */
async function storeId(url: string): Promise<string> {
  const saver = await openStore(url);
  try {
    await saver.setup();
    await commitStep(saver, await admitAndClaim(saver));
    return (await saver.identity()).id;
  } finally {
    await saver.close();
  }
}

const expected = await storeId(base);

test.each([
  ["Prisma", `${base}?schema=public&connection_limit=1&pool_timeout=20&socket_timeout=5&pgbouncer=true`],
  ["Supabase", `${base}?supa=base-pooler.x`],
  ["Doctrine", `${base}?serverVersion=16&charset=utf8`],
  ["SQLAlchemy", base.replace(/^\w+/, "postgresql+psycopg")],
  ["JDBC", `jdbc:postgresql://${hostname}:${port}/${database}?user=${username}&password=${password}`],
  ["libpq", `postgresql://?host=${hostname}&port=${port}&dbname=${database}&user=${username}&password=${password}`],
  ["a CRLF env file", `\uFEFF "${base}"\r\n`],
  ["a shell snippet", `'${base}'`],
])("a URL from %s leads to the same store", async (_, url) => {
  expect(await storeId(url)).toBe(expected);
});

test("ignores line endings in PG* variables", async () => {
  onTestFinished(() => void vi.unstubAllEnvs());
  const env = {
    DATABASE_URL: "",
    PGHOST: hostname,
    PGPORT: port,
    PGUSER: username,
    PGPASSWORD: password,
    PGDATABASE: database,
  };
  for (const [name, value] of Object.entries(env)) vi.stubEnv(name, `${value}\r`);
  expect(await storeId("postgres:")).toBe(expected);
});

test("connects through a Unix socket whose directory has colons, like Cloud SQL's", async () => {
  const directory = mkdtempSync(join(tmpdir(), "p:r:i-"));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  await using relay = createServer((client) => pipeline(client, connect(Number(port), hostname), client, () => {}));
  await once(relay.listen(join(directory, ".s.PGSQL.5432")), "listening");
  for (const rest of [
    `/${database}?host=${directory}`,
    `localhost:5432/${database}?host=${directory}&sslmode=require`,
    `${encodeURIComponent(directory)}/${database}`,
  ]) {
    expect(await storeId(`postgres://${username}:${password}@${rest}`)).toBe(expected);
  }
});

test.each([
  ["ep-a-pooler.eu-central-1.aws.neon.tech/db", true],
  ["ep-a.eu-central-1.aws.neon.tech/db", undefined],
  ["agents.proxy-abc123.eu-west-1.rds.amazonaws.com:5432/db", true],
  ["writer.endpoint.proxy-abc123.eu-west-1.rds.amazonaws.com/db", true],
  ["proxy-db.cluster-abc123.eu-west-1.rds.amazonaws.com/db", undefined],
  ["aws-0-eu-west-1.pooler.supabase.com:6543/db", true],
  ["aws-0-eu-west-1.pooler.supabase.com:5432/db", undefined],
  ["host/db?supa=base-pooler.x", true],
  ["host/db?agentmatic_pooler=false&pgbouncer=true", false],
])("pooler mode for %s is %s", (rest, pooler) => {
  expect(parseUrl(`postgres://user@${rest}`).pooler).toBe(pooler);
});

test.each(["sslpassword=secret", "gssencmode=require"])("rejects the unsupported security setting %s", (query) => {
  expect(() => parseUrl(`${base}?${query}`)).toThrow(expect.objectContaining({ code: "InvalidArgument" }));
});

test.each([
  ["RDS Proxy currently doesn't support the option statement_timeout.", "FailedPrecondition", true],
  ["RDS Proxy currently doesn’t support command-line options.", "FailedPrecondition", true],
  ["another feature", "Internal", false],
])("explains the login error %s", (reason, code, isPooler) => {
  const thrown = { code: "0A000", severity_local: "FATAL", message: `Feature not supported: ${reason}` };
  const error = toSaverError(thrown);
  expect([error.code, rejectsSessionSettings(thrown)]).toEqual([code, isPooler]);
});
