// Authentication to etcd with passwords and certificates.
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { FailoverClient } from "../../../adapters/etcd/failover-client.ts";
import { type EtcdOptions, openEtcdOwnership } from "../../../adapters/etcd/mod.ts";
import { AgentmaticError } from "../../../src/errors.ts";
import { systemPorts } from "../../../src/ports.ts";
import { type EtcdServer, startEtcd } from "../../support/etcd/etcd.ts";

const process = { coordinatorId: "coordinator", workerId: "worker" };
const testTimeoutMs = 60_000;

async function expectToWork(options: Omit<EtcdOptions, "peer">, meanwhile = async () => {}): Promise<void> {
  await using ownership = openEtcdOwnership({ ...options, peer: "a" });
  await ownership.enter(process, { take: () => {}, departed: () => {} });
  await ownership.admit("run");
  await meanwhile();
  const proposal = { runId: "run", attempt: 1, ...process };
  expect(await ownership.assign(proposal)).toMatchObject(proposal);
  await ownership.leave();
}

test(
  "connects over TLS only if the certificate is trusted",
  async () => {
    const folder = join(import.meta.dirname, "../../fixtures/tls");
    const [certificate, key] = [join(folder, "server.crt"), join(folder, "server.key")];
    await using etcd = await startEtcd(1, { "cert-file": certificate, "key-file": key });
    const endpoints = [`https://localhost:${etcd.servers[0]!.port}`];
    await expectToWork({ endpoints, tls: { ca: readFileSync(certificate, "utf8") } });
    await expect(expectToWork({ endpoints })).rejects.toThrow(/certificate/);
  },
  testTimeoutMs,
);

test(
  "authenticates a user limited to one cluster's keys, also after a restart invalidates its token",
  async () => {
    await using etcd = await startEtcd();
    const server = etcd.servers[0]!;
    await enableAuth(server, "agentmatic", "secret", "agentmatic/prod/");
    const { endpoints } = etcd;
    const login = { endpoints, user: "agentmatic", password: "secret" };
    await expectToWork({ ...login, cluster: "prod" }, async () => {
      await server.kill();
      await server.start();
    });
    await expect(expectToWork({ ...login, cluster: "other" })).rejects.toMatchObject({ code: "PermissionDenied" });
    await expect(expectToWork({ ...login, password: "wrong" })).rejects.toThrow(/invalid user ID or password/);
    await expect(expectToWork({ endpoints })).rejects.toThrow(/user name is empty/);
  },
  testTimeoutMs,
);

test.each([
  [{ endpoints: [] }, "endpoints"],
  [{ endpoints: ["etcd:2379"] }, "endpoints[0]"],
  [{ endpoints: ["http://a:2379", "http://me:secret@b:2379"] }, "endpoints[1]"],
  [{ peer: "" }, "peer"],
  [{ cluster: "a/b" }, "cluster"],
  [{ zone: "EU" }, "zone"],
  [{ leaseMs: 0 }, "leaseMs"],
  [{ tls: { cert: "" } }, "tls"],
] as const)("rejects the invalid options %j", (wrong, field) => {
  const open = () => openEtcdOwnership({ endpoints: ["http://a:2379"], peer: "a", ...wrong });
  expect(open).toThrow(expect.objectContaining({ code: "InvalidArgument", details: { field } }));
  expect(open).not.toThrow(/secret/);
});

async function enableAuth(server: EtcdServer, name: string, password: string, prefix: string): Promise<void> {
  await server.post("auth/user/add", { name: "root", password });
  await server.post("auth/user/grant", { user: "root", role: "root" });
  await server.post("auth/role/add", { name });
  const end = `${prefix.slice(0, -1)}0`;
  const perm = { permType: "READWRITE", key: btoa(prefix), range_end: btoa(end) };
  await server.post("auth/role/grant", { name, perm });
  await server.post("auth/user/add", { name, password });
  await server.post("auth/user/grant", { user: name, role: name });
  await server.post("auth/enable", {});
}

test("reports an earlier attempt's error when the last attempt times out", async () => {
  const servers = new FailoverClient({ endpoints: ["http://127.0.0.1:1"], peer: "a" }, systemPorts, () => {});
  let tries = 0;
  const request = servers.request(200, async (_, signal) => {
    if (++tries === 1) throw new AgentmaticError("Unavailable", "self-signed certificate");
    await once(signal, "abort");
    throw signal.reason;
  });
  await expect(request.finally(() => servers.close())).rejects.toThrow(/self-signed certificate/);
});
