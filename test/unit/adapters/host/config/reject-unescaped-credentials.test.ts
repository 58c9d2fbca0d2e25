import { inspect } from "node:util";
import postgres from "postgres";
import { expect, test } from "vitest";
import { rejectUnescapedCredentials } from "../../../../../adapters/host/config/reject-unescaped-credentials.ts";
import { openStore } from "../../../../../adapters/open-store/open-store-from-url.ts";
import { parseUrl } from "../../../../../adapters/postgres/connection/url.ts";
import { invalidField } from "../../../../support/error-matchers.ts";

test.each([
  "postgres://user:a@secret/b@host:1/db",
  "postgres://user:a@secret?b@host:1/db",
  "postgres://user:a@secret#b@host:1/db",
  "postgres://user:a@secret/b&c=d@host:1/db",
  "redis://user:a@secret?b@host:1",
  "upstash+https://:a@secret/b@host",
])("does not mistake part of a password for the host: %s", async (url) => {
  const thrown = await openStore(url).catch((error: unknown) => error);
  expect(thrown).toMatchObject({ code: "InvalidArgument", message: expect.stringContaining("%40") });
  expect(inspect(thrown, { depth: 9 })).not.toContain("secret");
});

test.each(["postgres://me@corp:a@b@host/db", "postgres://host/db?user=me@corp&password=a@b"])(
  "accepts an unambiguous @: %s",
  (url) => expect(() => rejectUnescapedCredentials(url, "url")).not.toThrow(),
);

test("requires an @ in a database name to be percent-encoded", () => {
  expect(() => rejectUnescapedCredentials("postgres://host/db@corp", "url")).toThrow(
    invalidField("url", "%40", "database"),
  );
  const { options } = postgres(parseUrl("postgres://me:a%40b@host/db%40corp").url!);
  expect(options).toMatchObject({ host: ["host"], pass: "a@b", database: "db@corp" });
});
