// P21: setup() checks that the server's settings provide the requested durability.

import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { afterAll, beforeAll, beforeEach, expect, test } from "vitest";
import { checkDurability, findUnsafeSettings } from "../../../../adapters/redis/durability-check.ts";
import { type Durability, RedisSaver } from "../../../../adapters/redis/mod.ts";
import { type Logger, systemPorts } from "../../../../src/ports.ts";
import { storeFormat } from "../../../../src/storage/checkpoint/store-format.ts";
import {
  admitAndClaim,
  commitFinalStep,
  commitStep,
  taskWrites,
} from "../../../../src/testing/conformance/fixtures.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { RedisCluster, sendCommand } from "../../../support/redis/redis-cluster.ts";
import { RestProxy } from "../../../support/redis/redis-rest.ts";
import { type RedisServer, startRedis } from "../../../support/redis.ts";
import { RedisFixture, RedisProxy } from "./fixture.ts";

const safeSettings = {
  "maxmemory-policy": "noeviction",
  appendonly: "yes",
  appendfsync: "always",
  "no-appendfsync-on-rewrite": "no",
};

let server: RedisServer;
let fixture: RedisFixture;

beforeAll(async () => {
  server = await startRedis();
  fixture = await RedisFixture.open(server.url);
});

afterAll(async () => {
  await fixture[Symbol.asyncDispose]();
  await server[Symbol.asyncDispose]();
});

beforeEach(() => configure(safeSettings));

async function configure(settings: Readonly<Record<string, string>>): Promise<void> {
  await fixture.command("CONFIG", "SET", ...Object.entries(settings).flat());
}

const unsafeSettings: readonly [string, string, Durability | undefined][] = [
  ["maxmemory-policy", "allkeys-lru", "none"],
  ["maxmemory-policy", "allkeys-random", "none"],
  ["appendonly", "no", "none"],
  ["appendfsync", "everysec", "everysec"],
  ["appendfsync", "no", "none"],
  ["no-appendfsync-on-rewrite", "yes", "everysec"],
];

test.each(unsafeSettings)(
  "P21: setup() rejects %s %s unless the durability option allows it",
  async (name, value, level) => {
    await configure({ [name]: value });
    await expect(fixture.saver()).rejects.toThrow(
      errorWith("FailedPrecondition", { setting: name }, `"${level}" (in a URL, agentmatic_durability=${level})`),
    );
    if (level === "none") {
      await expect(fixture.saver({ durability: "everysec" })).rejects.toMatchObject({ code: "FailedPrecondition" });
    }
    await fixture.saver({ durability: level });
  },
);

test("P21: accepts volatile eviction policies, since no key has a TTL", async () => {
  await configure({ "maxmemory-policy": "volatile-lru" });
  const saver = await fixture.saver();
  const held = await admitAndClaim(saver);
  await commitStep(saver, held);
  const expiries = await Promise.all((await fixture.keys()).map((key) => fixture.command("TTL", key)));
  expect(new Set(expiries)).toEqual(new Set([-1]));
});

test("P21: full durability requires min-replicas-to-write if there are replicas, and still warns", async () => {
  await using replica = await startRedis({ replicaof: `127.0.0.1 ${server.port}` });
  const link = async () => String(await fixture.command("INFO", "replication")).includes("connected_slaves:1");
  await expect.poll(link, { timeout: 10_000 }).toBe(true);
  await expect(fixture.saver()).rejects.toMatchObject({ details: { setting: "min-replicas-to-write" } });
  await fixture.saver({ durability: "everysec" });
  await configure({ "min-replicas-to-write": "1" });
  await expect
    .poll(
      () =>
        fixture.saver().then(
          () => true,
          () => false,
        ),
      { timeout: 10_000 },
    )
    .toBe(true);
  const lines: object[] = [];
  const logger: Logger = { log: (level, _message, fields) => void lines.push({ level, ...fields }) };
  for (const durability of ["always", "everysec"] as const)
    await fixture.saver({ durability, ports: { ...systemPorts, logger } });
  expect(lines).toMatchObject([{ level: "warn", needed: expect.stringContaining("synchronous standby") }]);
  await configure({ "min-replicas-to-write": "0" });
  expect(replica.port).not.toBe(server.port);
});

test("P21: accepts a server that hides its settings, with a warning", async () => {
  const lines: object[] = [];
  const logger: Logger = { log: (level, _message, fields) => void lines.push({ level, ...fields }) };
  const ports = { ...systemPorts, logger };
  await fixture.command("ACL", "SETUSER", "limited", "on", ">pass", "~*", "+@all", "-config");
  const url = server.url.replace("redis://", "redis://limited:pass@");
  await fixture.saver({ url, ports });
  await using proxy = await RestProxy.start(server.url);
  await fixture.saver({ url: proxy.url, token: proxy.token, ports });
  const warning = expect.objectContaining({ level: "warn", needed: expect.stringContaining("appendfsync") });
  expect(lines).toEqual([warning, warning]);
});

test("P21: falls back to INFO without CONFIG, and rejects a server without a log unless its provider is trusted", async () => {
  const fields: unknown[] = [];
  const logger: Logger = { log: (_level, _message, given) => void fields.push(given) };
  await fixture.command("ACL", "SETUSER", "limited", "on", ">pass", "~*", "+@all", "-config");
  await using proxy = await RestProxy.start(server.url);
  const transports = [{ url: server.url.replace("//", "//limited:pass@") }, { url: proxy.url, token: proxy.token }];
  for (const transport of transports) {
    await configure({ "maxmemory-policy": "allkeys-lru", appendonly: "no" });
    const expectedError = { code: "FailedPrecondition", details: { setting: "maxmemory-policy" } };
    await expect(fixture.saver(transport)).rejects.toMatchObject(expectedError);
    await expect(fixture.saver({ ...transport, durability: "provider" })).rejects.toMatchObject(expectedError);
    await fixture.saver({ ...transport, durability: "none" });
    await configure({ "maxmemory-policy": "noeviction" });
    for (const durability of ["always", "everysec"] as const)
      await expect(fixture.saver({ ...transport, durability })).rejects.toThrow(
        errorWith("FailedPrecondition", { setting: "appendonly" }, "agentmatic_durability=provider"),
      );
    await fixture.saver({ ...transport, durability: "provider", ports: { ...systemPorts, logger } });
    expect(fields).toEqual([]);
  }
});

test.each([[[]], [["maxmemory-policy", "noeviction"]], [["appendonly", ""]]])(
  "P21: asks for INFO directly if scripts may not, and CONFIG GET shows only %j",
  async (shown) => {
    const info = "redis_version:7.4.0\r\naof_enabled:0\r\nmaxmemory_policy:noeviction";
    const client = {
      run: () => Promise.reject(new Error("ERR This Redis command is not allowed from script")),
      command: async ([name]: readonly string[]) => [name === "INFO" ? info : shown],
    };
    await expect(checkDurability(client as never, "key", "always", systemPorts.logger)).rejects.toThrow(
      errorWith("FailedPrecondition", { setting: "appendonly" }),
    );
  },
);

test("P21: checks the INFO of every cluster master without CONFIG", async () => {
  await using cluster = await RedisCluster.start(2);
  for (const node of cluster.nodes)
    await sendCommand(node, "ACL", "SETUSER", "limited", "on", ">pass", "~*", "+@all", "-config");
  await using saver = new RedisSaver({ url: cluster.nodes[0]!.url.replace("//", "//limited:pass@"), cluster: true });
  for (const node of cluster.nodes) {
    await sendCommand(node, "CONFIG", "SET", "maxmemory-policy", "allkeys-lru");
    await expect(saver.setup()).rejects.toMatchObject({ details: { setting: "maxmemory-policy" } });
    await sendCommand(node, "CONFIG", "SET", "maxmemory-policy", "noeviction");
  }
  await saver.setup();
});

test("P21: rejects a writable replica, or only warns with durability none", async () => {
  await using replica = await startRedis({ "replica-read-only": "no" });
  const lines: object[] = [];
  const logger: Logger = { log: (level, _message, fields) => void lines.push({ level, ...fields }) };
  const options = { url: replica.url, ports: { ...systemPorts, logger } };
  // The setting has no effect on a master.
  await fixture.saver(options);
  // The master never responds, so the replica keeps its data.
  await using master = await RedisProxy.to(server.url);
  master.ignoresNew = true;
  await sendCommand(replica, "REPLICAOF", "127.0.0.1", new URL(master.url).port);
  for (const durability of ["always", "everysec"] as const) {
    const expectedError = { code: "FailedPrecondition", details: { setting: "replica-read-only" } };
    await expect(fixture.saver({ ...options, durability })).rejects.toMatchObject(expectedError);
  }
  await fixture.saver({ ...options, durability: "none" });
  await sendCommand(replica, "CONFIG", "SET", "replica-read-only", "yes");
  await fixture.saver(options);
  expect(lines).toMatchObject([{ level: "warn", setting: "replica-read-only" }]);
});

test("rejects an unknown database number without leaking the password", async () => {
  await fixture.command("ACL", "SETUSER", "whole", "on", ">secret", "~*", "+@all");
  const url = server.url.replace("//", "//whole:secret@");
  const opening = fixture.saver({ url: `${url}/99` });
  await expect(opening).rejects.toThrow(errorWith("FailedPrecondition", { reason: "unknown-database" }));
  await expect(opening).rejects.not.toThrow("secret");
  await fixture.saver({ url: `${url}/3` });
});

test("distinguishes bad credentials from missing privileges without leaking secrets", async () => {
  await fixture.command("ACL", "SETUSER", "reader", "on", ">pass", "~*", "+@read", "+info", "+config");
  const as = (user: string) => server.url.replace("redis://", `redis://${user}@`);
  await expect(fixture.saver({ url: as("reader:wrong-secret") })).rejects.toMatchObject({ code: "Unauthenticated" });
  await expect(fixture.saver({ url: as("reader:wrong-secret") })).rejects.not.toThrow("wrong-secret");
  await expect(fixture.saver({ url: as("reader:pass") })).rejects.toMatchObject({ code: "PermissionDenied" });
  await using proxy = await RestProxy.start(server.url);
  const rest = { url: proxy.url, token: "wrong-secret" };
  await expect(fixture.saver(rest)).rejects.toMatchObject({ code: "Unauthenticated" });
  await expect(fixture.saver(rest)).rejects.not.toThrow("wrong-secret");
});

test("works with the minimal privileges listed in the docs", async () => {
  const guide = await readFile(join(import.meta.dirname, "../../../../docs/operations/stores.md"), "utf8");
  const rules = /or `(\+@read [^`]*)` at least/.exec(guide)![1]!.split(" ");
  await fixture.command("ACL", "SETUSER", "least", "on", ">pass", `~${fixture.prefix}:*`, ...rules);
  const saver = await fixture.saver({ url: server.url.replace("redis://", "redis://least:pass@") });
  const held = await admitAndClaim(saver);
  await commitStep(saver, held, { writes: [taskWrites(held, "t")] });
  await commitFinalStep(saver, held);
  await saver.beat("member");
  expect((await saver.listRuns({ statuses: ["succeeded"], limit: 10 })).length).toBe(1);
  expect(await saver.prune({ threadId: held.threadId })).toBe(1);
  expect((await saver.list({ threadId: held.threadId, limit: 10 })).length).toBe(1);
  await saver.deleteRun(held.runId);
  expect(await saver.expire({ beforeMs: Number.MAX_SAFE_INTEGER, limit: 10 })).toContain(held.threadId);
});

test("rejects a store that is not set up, has a newer format, or has a different zone or region", async () => {
  await using other = await RedisFixture.open(server.url);
  const fresh = await other.saver({}, false);
  await expect(fresh.identity()).rejects.toThrow(errorWith("FailedPrecondition", { reason: "not-set-up" }));
  await expect(admitAndClaim(fresh)).rejects.toMatchObject({ code: "FailedPrecondition" });
  await other.saver({ zone: "eu", region: "eu-west-1" });
  await expect(other.saver({ zone: "us" })).rejects.toThrow(
    errorWith("FailedPrecondition", { field: "zone", stored: "eu", given: "us" }),
  );
  await expect(other.saver({ region: "us-east-1" })).rejects.toMatchObject({ code: "FailedPrecondition" });
  expect(await (await other.saver()).identity()).toMatchObject({
    zone: "eu",
    region: "eu-west-1",
    format: storeFormat,
  });
  await other.command("HSET", `${other.prefix}:{meta}`, "format", String(storeFormat + 1));
  await expect(other.saver()).rejects.toThrow(
    errorWith("FailedPrecondition", { reason: "newer-format", format: storeFormat + 1 }),
  );
});

test("reports foreign data under the key prefix as FailedPrecondition", async () => {
  await using other = await RedisFixture.open(server.url);
  await other.command("SET", `${other.prefix}:{meta}`, "somebody else's");
  await expect(other.saver()).rejects.toMatchObject({ code: "FailedPrecondition" });
});

test("finds the unsafe settings for each durability level", () => {
  const settings = new Map(
    Object.entries({ ...safeSettings, appendfsync: "everysec", "maxmemory-policy": "allkeys-lfu" }),
  );
  const names = (replicas: number, level: Durability) =>
    findUnsafeSettings(settings, replicas, level).map(({ setting }) => setting);
  expect(names(1, "always")).toEqual(["maxmemory-policy", "appendfsync", "min-replicas-to-write"]);
  expect(names(1, "everysec")).toEqual(["maxmemory-policy"]);
  expect(names(1, "none")).toEqual([]);
});
