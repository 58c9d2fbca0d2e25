import { fromJson, type JsonValue, toJson } from "@bufbuild/protobuf";
import { ValueSchema } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { createGrpcWebTransport } from "@connectrpc/connect-web";
import { EventKind, type RunResult, RunService } from "agentmatic/rpc";

const runs = createClient(RunService, createGrpcWebTransport({ baseUrl: "/agents" }));

/** Repeating the call with the same ID returns the same run. */
export async function submitOrder(id: string, item: string): Promise<void> {
  await runs.submit({ graph: "order", threadId: id, input: fromJson(ValueSchema, { item }), options: { runId: id } });
}

/** The thread keeps the signal until the run takes it. The key makes a second click harmless. */
export async function sendAddress(id: string, address: string): Promise<void> {
  const payload = fromJson(ValueSchema, address);
  await runs.signal({ threadId: id, name: "address", payload, idempotencyKey: "address" });
}

/** Reports what each node wrote, from the start of the run, and continues after the last event if the stream breaks. */
export async function followOrder(id: string, onUpdate: (update: JsonValue) => void): Promise<RunResult> {
  for (let after = ""; ; ) {
    try {
      for await (const { frame } of runs.join({ runId: id, events: [EventKind.UPDATES], after })) {
        if (frame.case === "end") return frame.value;
        if (frame.case !== "event" || frame.value.kind !== EventKind.UPDATES) continue;
        after = frame.value.id || after;
        onUpdate(toJson(ValueSchema, frame.value.data!));
      }
    } catch (error) {
      // A browser reports a lost connection as Unknown, and a stream that was cut short as Internal.
      if (![Code.Unavailable, Code.Unknown, Code.Internal].includes(ConnectError.from(error).code)) throw error;
    }
    await new Promise((resolve) => setTimeout(resolve, 1_000));
  }
}
