/** Signs and verifies cluster tokens between processes, each of which is a saver on a common store. */
import { readFileSync } from "node:fs";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { clusterSecretsOf } from "../../../../adapters/host/auth/cluster-secret.ts";
import {
  clusterTokenAccess,
  clusterTokenHeader,
  createClusterToken,
} from "../../../../adapters/host/auth/cluster-token.ts";
import { AgentmaticError, MemorySaver } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { watchRevocation } from "../../../../src/run/auth/watch-credential-revocation.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";

import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { rewrapDocuments } from "../../../../src/storage/key-rotation/rewrap-documents.ts";
import { encrypted, KeyRing, RegionalSaver } from "../../../../src/storage/savers.ts";
import { VirtualClock } from "../../../../src/testing/virtual-clock.ts";
import { errorWith } from "../../../support/error-matchers.ts";

beforeEach(() => void vi.useFakeTimers({ toFake: ["Date", "performance"] }));
afterEach(() => void vi.useRealTimers());

const open = (store: MemoryStore, zone = "") => Object.assign(new MemorySaver({ store, zone }), { shared: true });
const secretOf = (saver: Saver) => clusterSecretsOf(saver)[0]!;
const outage = () => Promise.reject(new AgentmaticError("Unavailable", "The store is down."));
const admitted = { subject: "cluster" };

async function startWorker(saver: Saver) {
  for (const secret of clusterSecretsOf(saver)) await secret.read({ create: true });
  const access = clusterTokenAccess(saver);
  return async (token: string | undefined) => await access(new Headers(token ? { [clusterTokenHeader]: token } : {}));
}

test("workers that start together agree on one secret, which no client creates or sends", async () => {
  const store = new MemoryStore();
  await createClusterToken(open(store));
  const list = () => open(store).listDocuments({ prefix: "peers/", limit: 10 });
  expect(await list()).toEqual([]);
  const workers = await Promise.all([1, 2, 3].map(() => startWorker(open(store))));
  const token = await createClusterToken(open(store));
  for (const verify of workers) expect(await verify(token)).toMatchObject(admitted);
  const [document] = await list();
  expect(token).not.toContain(JSON.parse(new TextDecoder().decode(document!.value)).secret);
});

test("tells a missing token, a forged one, an expired one and another store's apart", async () => {
  const store = new MemoryStore();
  const verify = await startWorker(open(store));
  const token = (await createClusterToken(open(store)))!;
  for (const given of [undefined, "0123456789abcdef", ",", "__"])
    await expect(verify(given)).rejects.toThrow(errorWith("Unauthenticated", {}, "agentmatic token"));
  await expect(verify(token.replace(/_\d/, "_9"))).rejects.toThrow(errorWith("Unavailable"));
  const other = open(new MemoryStore());
  await expect(verify(await createClusterToken(other))).rejects.toThrow(errorWith("FailedPrecondition"));
  await startWorker(other);
  await expect(verify(await createClusterToken(other))).rejects.toThrow(errorWith("FailedPrecondition"));
  vi.advanceTimersByTime(599_000);
  expect(await verify(token)).toMatchObject(admitted);
  vi.advanceTimersByTime(1_000);
  await expect(verify(token)).rejects.toThrow(errorWith("Unauthenticated", { reason: "expired-token" }));
});

test("both sides use the store's clock", async () => {
  const store = new MemoryStore();
  const openBehind = () => Object.assign(open(store), { readClock: async () => Date.now() - 3_600_000 });
  const verify = await startWorker(openBehind());
  const token = await createClusterToken(openBehind());
  expect(Number(token!.split("_")[1])).toBe(Date.now() - 3_000_000);
  expect(await verify(token)).toMatchObject(admitted);
});

test("a rotation admits new tokens at once, and ends an old token's open call within a minute", async () => {
  const store = new MemoryStore();
  const [told, untold, client] = [await startWorker(open(store)), await startWorker(open(store)), open(store)];
  const old = await createClusterToken(client);
  await Promise.all([told(old), untold(old)]);
  await secretOf(open(store)).rotate();
  vi.advanceTimersByTime(1_000);
  expect(await told(await createClusterToken(client))).toMatchObject(admitted);
  await expect(told(old)).rejects.toThrow(errorWith("Unavailable"));

  const clock = new VirtualClock();
  const checks: Promise<unknown>[] = [];
  const { signal } = watchRevocation(async () => void (await checks[checks.push(untold(old)) - 1]), clock);
  for (let second = 1; second < 59; second++) {
    vi.advanceTimersByTime(1_000);
    await clock.advance(1_000);
    await Promise.allSettled(checks);
  }
  expect(signal.aborted).toBe(true);
});

test("during an outage, the last secret is used, and a process without one is asked to retry", async () => {
  const store = new MemoryStore();
  const [worker, client, lateWorker, lateClient] = [open(store), open(store), open(store), open(store)];
  const verify = await startWorker(worker);
  await createClusterToken(client);
  for (const saver of [worker, client, lateWorker]) saver.getDocument = outage;
  lateClient.identity = outage;
  vi.advanceTimersByTime(3_600_000);
  const token = await createClusterToken(client);
  expect(await verify(token)).toMatchObject(admitted);
  await expect(verify(await createClusterToken(lateClient))).rejects.toThrow(errorWith("Unavailable"));
  const headers = new Headers({ [clusterTokenHeader]: token! });
  await expect(clusterTokenAccess(lateWorker)(headers)).rejects.toThrow(errorWith("Unavailable"));
  client.getDocument = () => new Promise(() => {});
  vi.advanceTimersByTime(1_000);
  expect(await verify(await createClusterToken(client))).toMatchObject(admitted);
});

test("one zone's signature opens only that zone's worker", async () => {
  const [eu, us] = [new MemoryStore(), new MemoryStore()];
  const openBoth = () => new RegionalSaver({ eu: open(eu, "eu"), us: open(us, "us") });
  const workers = [await startWorker(open(eu, "eu")), await startWorker(open(us, "us")), await startWorker(openBoth())];
  const both = (await createClusterToken(openBoth()))!;
  for (const verify of workers) expect(await verify(both)).toMatchObject(admitted);
  const [euPart = "", usPart = ""] = both.split(",");
  for (const verify of workers.slice(1)) {
    await expect(verify(euPart)).rejects.toThrow(errorWith("FailedPrecondition"));
    await expect(verify(`${euPart},${usPart.slice(0, 16)}${euPart.slice(16)}`)).rejects.toThrow(
      errorWith("Unavailable"),
    );
  }
  const partlyDown = new RegionalSaver({ eu: open(eu, "eu"), us: Object.assign(open(us, "us"), { identity: outage }) });
  expect(await workers[0]!(await createClusterToken(partlyDown))).toMatchObject(admitted);
});

test("an encrypted secret is separate from a keyless worker's, and survives a change of keys", async () => {
  const store = new MemoryStore();
  const [first, second, third] = [1, 2, 3].map((n) => `k${n}:${Buffer.alloc(32, n).toString("base64")}`);
  const withKeys = (keys = "") => encrypted(open(store), { keys: KeyRing.parse(keys, "keys") });
  await startWorker(open(store));
  const verify = await startWorker(withKeys(first));
  await expect(verify(await createClusterToken(open(store)))).rejects.toThrow(errorWith("FailedPrecondition"));
  await rewrapDocuments(withKeys(`${second},${first}`), systemPorts);
  expect(await verify(await createClusterToken(withKeys(second)))).toMatchObject(admitted);

  expect(await createClusterToken(withKeys(third))).toBeUndefined();
  await secretOf(withKeys(third)).rotate();
  expect(await (await startWorker(withKeys(third)))(await createClusterToken(withKeys(third)))).toMatchObject(admitted);
});

test("reads the stored secret and the bearer token of release 0.7", async () => {
  const path = new URL("../../../fixtures/documents/cluster-secret.json", import.meta.url);
  const { storeId, key, version, value, token } = JSON.parse(readFileSync(path, "utf8"));
  const saver = open(new MemoryStore());
  const identity = { ...(await saver.identity()), id: storeId };
  saver.identity = async () => identity;
  await saver.putDocument({ key, version, expected: null, value: new TextEncoder().encode(JSON.stringify(value)) });
  expect(await clusterTokenAccess(saver)(new Headers({ authorization: `Bearer ${token}` }))).toMatchObject(admitted);
});
