import { expect, test } from "vitest";
import { isTransient, toSaverError } from "../../../../../adapters/redis/connection/errors.ts";
import { ReplyError } from "../../../../../adapters/redis/connection/transport-interface.ts";

test.each([
  ["OOM command not allowed when used memory > 'maxmemory'.", "Unavailable", false],
  ["LOADING Redis is loading the dataset in memory", "Unavailable", true],
  ["READONLY You can't write against a read only replica.", "Unavailable", true],
  ["MISCONF Errors writing to the AOF file: No space left on device", "Unavailable", true],
  ["NOREPLICAS Not enough good replicas to write.", "Unavailable", true],
  ["CLUSTERDOWN Hash slot not served", "Unavailable", true],
  ["MASTERDOWN Link with MASTER is down", "Unavailable", true],
  ["BUSY Redis is busy running a script.", "Unavailable", true],
  ["ERR max number of clients reached", "Unavailable", true],
  ["MOVED 3999 127.0.0.1:6381", "FailedPrecondition", false],
  ["ERR DB index is out of range", "FailedPrecondition", false],
  ["ERR SELECT is not allowed in cluster mode", "FailedPrecondition", false],
  ["WRONGTYPE Operation against a key holding the wrong kind of value", "FailedPrecondition", false],
  ["WRONGPASS invalid username-password pair", "Unauthenticated", false],
  ["NOPERM this user has no permissions to run the 'evalsha' command", "PermissionDenied", false],
  ["ERR The user executing the script can't run this command or subcommand", "PermissionDenied", false],
  ["ERR max daily request limit exceeded. Limit: 10000", "ResourceExhausted", false],
  ["ERR max request size exceeded. Limit: 1048576 bytes", "ResourceExhausted", false],
  ["ERR DB capacity quota exceeded", "Unavailable", false],
  ["ERR Your database has been temporarily rate-limited", "ResourceExhausted", false],
  ["ERR max concurrent connections exceeded", "Unavailable", true],
  ["ERR unknown command 'EVALSHA', with args beginning with: 'abc'", "FailedPrecondition", false],
  ["ERR user_script:3: Script attempted to access nonexistent global", "Internal", false],
])("maps %s to %s (retried: %s)", (text, code, transient) => {
  const reply = new ReplyError(text);
  expect(isTransient(reply)).toBe(transient);
  expect(toSaverError("Redis", reply)).toMatchObject({ code, details: { redis: reply.prefix } });
});

test("treats a connection error as transient, and keeps command arguments out of errors", () => {
  const thrown = Object.assign(new Error("write ECONNRESET secret"), { code: "ECONNRESET" });
  expect(isTransient(thrown)).toBe(true);
  expect(toSaverError("Redis", thrown)).toMatchObject({
    code: "Unavailable",
    message: expect.stringContaining("ECONNRESET"),
  });
  const error = toSaverError("Redis", new ReplyError('ERR unknown command, with args beginning with: "secret"'));
  expect([error.message, String((error.cause as Error).message)].join(" ")).not.toContain("secret");
});
