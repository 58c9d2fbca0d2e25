/** Covers every RPC kind, protocol, runtime and store. */
import { describe, expect, test } from "vitest";
import type { DialProtocol } from "../../../adapters/cluster/transport/rpc-connection.ts";
import { createDialer } from "../../../adapters/cluster/transport/worker-dialer.ts";
import type { RunEnd } from "../../../src/run/worker-protocol-types.ts";
import { valueToJson } from "../../../src/storage/checkpoint/codec/to-lossy-json.ts";
import { collectFrames, newRun } from "../../integration/rpc/worker-protocol-cases.ts";
import { runtimes } from "../../support/runtimes.ts";
import { sampled } from "../../support/seed.ts";
import { type RelayInput, relayResult } from "../cluster/graphs.ts";
import { cleanVerdict } from "../cluster/support/durability-checker.ts";
import { startRelay } from "../cluster/support/load-generator.ts";
import { openStoreVariant, storeVariants } from "./store-variants.ts";

const protocols: readonly DialProtocol[] = ["grpc", "grpc-web", "connect"];
const input: RelayInput = { rounds: 1, width: 1, ms: 1 };
const never = new AbortController().signal;

describe.each(runtimes().map((runtime, row) => ({ ...runtime, row })))("a worker on $name", (runtime) => {
  test.each(sampled(storeVariants, 2, runtime.row))(
    "serves unary and streaming calls in every protocol with $store",
    async (variant) => {
      await using opened = await openStoreVariant(variant);
      const { cluster } = opened;
      const worker = await cluster.startWorker({ runtime });
      for (const transport of protocols) {
        const client = createDialer({ transport }).dial(worker.address);
        // Unary.
        expect((await client.describe()).worker).toMatchObject({ workerId: worker.id, store: { kind: cluster.kind } });
        // Server streaming.
        const runId = `stream-${transport}`;
        const run = newRun({}, { runId, threadId: `t-${runId}`, graph: "relay", events: ["values"] });
        const frames = await collectFrames(client.execute({ ...run, input: { ...input, round: 0 } }, never));
        const end = frames.at(-1) as RunEnd;
        expect(valueToJson(end.values!)).toMatchObject({ sum: relayResult(input).sum });
        cluster.accepted.push(runId);
        await client.close();
        // Bidirectional streaming, as used by a coordinator.
        const coordinator = cluster.coordinator([worker.address], { transport });
        await cluster.ready(coordinator, 1);
        await (await startRelay(cluster, coordinator, `link-${transport}`, input)).end;
        await coordinator.close();
      }
      expect(await cluster.verdict()).toMatchObject(cleanVerdict(2 * protocols.length));
    },
  );
});
