import type { Turn } from "../harness/chat-client.ts";
import { deploy, type System } from "../harness/deployment.ts";
import { MeteringProxy } from "../harness/metering-proxy.ts";
import type { Row } from "../harness/report.ts";
import { runConcurrently } from "../harness/run-concurrently.ts";

const script = { tokens: 4, tokenLength: 4, intervalMs: 0, callsTool: true, fileLength: 4096 };
const turn: Turn = { script, messageLength: 200 };

/** Measures what reading a thread's state costs, after a deep agent has written one file in each turn. */
export async function* files(system: System, quick: boolean): AsyncGenerator<Row> {
  const store = new MeteringProxy();
  await using deployment = await deploy({ ...system, deepAgent: true }, { store });
  const count = quick ? 20 : 100;
  await runConcurrently(count, 1, () => deployment.client.turn("files", turn));
  store.bytes = 0;
  const stateBytes = await deployment.client.readState("files");
  yield { files: count, "state KiB": stateBytes / 1024, "Postgres KiB": store.bytes / 1024 };
}
