/**
 * A peer process that uses etcd. Arguments: ENDPOINT CLUSTER PEER LEASE_MS. It admits runs periodically and prints
 * `entered`, `admitted RUN`, `gone COORDINATOR` and `take RUN`.
 */
import process from "node:process";
import { openEtcdOwnership } from "../../../adapters/etcd/mod.ts";
import { sleep, systemPorts } from "../../../src/ports.ts";

const [endpoint = "", cluster = "", peer = "", leaseMs = ""] = process.argv.slice(2);
const everyMs = 50;
const own = { coordinatorId: `coordinator-${peer}`, workerId: `worker-${peer}` };

await using ownership = openEtcdOwnership({ endpoints: [endpoint], cluster, peer, leaseMs: Number(leaseMs) });
await ownership.enter(own, {
  take: (runIds) => console.log(runIds.map((runId) => `take ${runId}`).join("\n")),
  departed: ({ coordinatorId }) => console.log(`gone ${coordinatorId}`),
});
console.log("entered");
for (let count = 0; ; count++) {
  await ownership.admit(`${peer}-${count}`);
  console.log(`admitted ${peer}-${count}`);
  await sleep(systemPorts.timers, everyMs);
}
