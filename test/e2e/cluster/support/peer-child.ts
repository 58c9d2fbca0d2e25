/** A Raft peer process for tests to kill or freeze. It admits runs in a loop and prints its progress and failures. */
import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import { openRaftPeer } from "../../../../adapters/cluster/peers/raft-peer.ts";
import { listen } from "../../../../adapters/host/server/rpc-server.ts";
import { silentLogger, systemPorts } from "../../../../src/ports.ts";
import { MemorySaver } from "../../../../src/storage/checkpoint/memory/memory-saver.ts";

export interface ChildOptions {
  readonly address: string;
  readonly peers: readonly string[];
  readonly dataDir: string;
  /** The pause between admissions. */
  readonly pauseMs: number;
}

let isStopping = false;

const { address, pauseMs, ...options } = JSON.parse(process.argv[2]!) as ChildOptions;
const coordinatorId = systemPorts.ids.next();
const load = () => ({ active: 0, slots: 1, queued: 0 });
const peer = await openRaftPeer({
  ...options,
  id: address,
  zone: "",
  region: "",
  documents: new MemorySaver(),
  ports: systemPorts,
  load,
});
void peer.failure.then((error) => {
  console.log(`failed ${error.message}`);
  process.exit(1);
});
const [host = "", port] = address.split(":");
const server = await listen({ address: { host, port: Number(port) }, routes: peer.routes, logger: silentLogger });
console.log("open");
process.once("SIGTERM", () => void shutdown());

const listener = {
  take: (runIds: readonly string[]) => console.log(`took ${runIds.length}`),
  departed: (other: { readonly coordinatorId: string }) => console.log(`gone ${other.coordinatorId}`),
};
while (
  !isStopping &&
  !(await succeeds(() => peer.ownership.enter({ coordinatorId, workerId: `${coordinatorId}-w` }, listener)))
);
console.log(`entered ${coordinatorId}`);

for (let count = 1; !isStopping; count++) {
  if (!(await succeeds(() => peer.ownership.admit(`${coordinatorId}-${count}`)))) console.log("refused");
  if (count === 10) console.log(`admits ${peer.status().role}`);
  await sleep(pauseMs);
}

async function succeeds(operation: () => Promise<void>): Promise<boolean> {
  return await operation().then(
    () => true,
    () => false,
  );
}

async function shutdown(): Promise<void> {
  isStopping = true;
  await peer.ownership.leave();
  await peer.close();
  await server.close();
  console.log("closed");
  process.exit(0);
}
