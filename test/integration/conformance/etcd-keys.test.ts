// Checks what other users of a shared etcd can see.
import { expect, test } from "vitest";
import { openEtcdOwnership } from "../../../adapters/etcd/mod.ts";
import { type EtcdServer, startEtcd } from "../../support/etcd/etcd.ts";

const testTimeoutMs = 60_000;

test(
  "scopes keys by cluster and zone, stores only IDs and epochs, and rejects runs of other zones",
  async () => {
    await using etcd = await startEtcd();
    const { endpoints } = etcd;
    for (const zone of ["", "eu"]) {
      await using ownership = openEtcdOwnership({ endpoints, cluster: "prod", zone, peer: "worker-1:9090" });
      const process = { coordinatorId: `c-${zone}`, workerId: `w-${zone}` };
      // A peer with the same name in another zone must not be evicted.
      await ownership.enter(process, { take: () => expect.unreachable(), departed: () => expect.unreachable() });
      const [own, other] = zone === "eu" ? ["eu::run", "run"] : ["run", "eu::run"];
      await ownership.admit(own);
      await expect(ownership.admit(other)).rejects.toMatchObject({ code: "ResidencyViolation" });
      const proposal = { attempt: 1, ...process };
      await ownership.assign({ ...proposal, runId: own });
      await expect(ownership.assign({ ...proposal, runId: other })).rejects.toMatchObject({
        code: "ResidencyViolation",
      });
    }
    const by = (zone: string) => ({ coordinator: `c-${zone}`, worker: `w-${zone}` });
    const run = (zone: string) => ({ v: 1, by: by(zone), attempt: 1, worker: `w-${zone}`, place: 0 });
    expect(await readAllKeys(etcd.servers[0]!)).toEqual({
      "agentmatic/prod/-/peers/worker-1:9090": { v: 1, ...by("") },
      "agentmatic/prod/-/runs/run": run(""),
      "agentmatic/prod/eu/peers/worker-1:9090": { v: 1, ...by("eu") },
      "agentmatic/prod/eu/runs/eu::run": run("eu"),
    });
  },
  testTimeoutMs,
);

async function readAllKeys(server: EtcdServer): Promise<Record<string, unknown>> {
  const { kvs } = await server.post("kv/range", { key: btoa("\0"), range_end: btoa("\0") });
  const entries = kvs as { key: string; value: string }[];
  return Object.fromEntries(entries.map(({ key, value }) => [atob(key), JSON.parse(atob(value)) as unknown]));
}
