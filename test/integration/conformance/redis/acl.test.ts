// Redis does not roll back a script that hits a forbidden command, so permissions are checked before any write.
import { readdir, readFile } from "node:fs/promises";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { readCommands, readIdentity, writeCommands } from "../../../../adapters/redis/lua/store-identity.ts";
import { admitAndClaim } from "../../../../src/testing/conformance/fixtures.ts";
import { type RedisServer, startRedis, startValkey } from "../../../support/redis.ts";
import { RedisFixture } from "./fixture.ts";

const commands = Object.keys({ ...writeCommands, ...readCommands });

test("the permission check covers exactly the commands that scripts call", async () => {
  const folder = join(import.meta.dirname, "../../../../adapters/redis");
  const files = (await readdir(folder, { recursive: true })).filter((name) => name.endsWith(".ts"));
  const texts = await Promise.all(files.map((name) => readFile(join(folder, name), "utf8")));
  const called = new Set([...texts.join().matchAll(/redis\.p?call\(\s*'?(\w+)/g)].map(([, name]) => name));
  // The script that calls INFO writes nothing and is allowed to fail.
  called.delete("INFO");
  expect([...called].sort()).toEqual([...commands].sort());
});

describe.each([
  ["Redis", startRedis],
  ["Valkey", startValkey],
])("%s", (_, start) => {
  let server: RedisServer;
  beforeAll(async () => {
    server = await start();
  });
  afterAll(() => server[Symbol.asyncDispose]());

  async function openAsUser(fixture: RedisFixture, ...rules: string[]) {
    await fixture.command("ACL", "SETUSER", fixture.prefix, "on", ">pass", `~${fixture.prefix}:*`, ...rules);
    return await fixture.saver({ url: server.url.replace("//", `//${fixture.prefix}:pass@`) }, false);
  }

  test.each(commands)("a user without %s can neither create a store nor write to one", async (command) => {
    await using fixture = await RedisFixture.open(server.url);
    const saver = await openAsUser(fixture, "+@all", `-${command}`);
    const denied = { code: "PermissionDenied", details: { commands: command } };
    await expect(saver.setup()).rejects.toMatchObject(denied);
    expect(await fixture.command("KEYS", `${fixture.prefix}:*`)).toEqual([]);
    await fixture.saver();
    await expect(admitAndClaim(saver)).rejects.toMatchObject(denied);
    expect(await fixture.command("KEYS", `${fixture.prefix}:*`)).toEqual([`${fixture.prefix}:{meta}`]);
  });

  test("skips the permission check on servers that do not support it", async () => {
    await using fixture = await RedisFixture.open(server.url);
    const { id } = await (await fixture.saver()).identity();
    const scriptWithoutAclCheck = `local redis = { call = redis.call }${readIdentity}`;
    expect(await fixture.command("EVAL", scriptWithoutAclCheck, "1", `${fixture.prefix}:{meta}`)).toContain(id);
  });

  test("a read-only user can read, and gets PermissionDenied for writes", async () => {
    await using fixture = await RedisFixture.open(server.url);
    const { runId } = await admitAndClaim(await fixture.saver());
    const saver = await openAsUser(fixture, "+@read", "+@scripting", "+@connection");
    expect((await saver.getRun(runId))?.state.status).toBe("running");
    await expect(admitAndClaim(saver)).rejects.toMatchObject({ code: "PermissionDenied" });
  });
});
