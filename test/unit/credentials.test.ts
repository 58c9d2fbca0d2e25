import { inspect } from "node:util";
import { expect, test } from "vitest";
import { checkCredentials } from "../../adapters/_shared/credentials.ts";
import { openStore } from "../../adapters/_shared/store-url.ts";

test.each([
  "postgres://user:a@secret/b@host:1/db",
  "postgres://user:a@secret?b@host:1/db",
  "postgres://user:a@secret#b@host:1/db",
  "redis://user:a@secret?b@host:1",
  "upstash+https://:a@secret/b@host",
])("no piece of a password is taken for the host: %s", async (url) => {
  const thrown = await openStore(url).catch((error: unknown) => error);
  expect(thrown).toMatchObject({ code: "InvalidArgument", message: expect.stringContaining("%40") });
  expect(inspect(thrown, { depth: 9 })).not.toContain("secret");
});

test.each(["postgres://me@corp:a@b@host/db", "postgres://host/db?user=me@corp&password=a@b"])(
  "an @ that is read rightly may stay: %s",
  (url) => expect(() => checkCredentials(url, "url")).not.toThrow(),
);
