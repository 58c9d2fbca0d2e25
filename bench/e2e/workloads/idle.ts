import { setTimeout as sleep } from "node:timers/promises";
import { deploy, type System } from "../harness/deployment.ts";
import { MeteringProxy } from "../harness/metering-proxy.ts";
import type { Row } from "../harness/report.ts";

/** Counts a cluster's store requests in the second minute after its last run. */
export async function* idle(system: System, quick: boolean): AsyncGenerator<Row> {
  const counter = new MeteringProxy();
  await using deployment = await deploy(system, { store: counter });
  const script = { tokens: 1, tokenLength: 4, intervalMs: 0, callsTool: false };
  await deployment.client.turn("only", { script, messageLength: 100 });
  const windowMs = quick ? 3_000 : 60_000;
  await sleep(windowMs);
  const before = counter.requests;
  await sleep(windowMs);
  yield { "requests per minute": ((counter.requests - before) * 60_000) / windowMs };
}
