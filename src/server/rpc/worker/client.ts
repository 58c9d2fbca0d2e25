/** Implements `WorkerEndpoint` for a remote worker over a Connect transport. */

import { createClient, type Transport } from "@connectrpc/connect";
import { AgentmaticError } from "../../../errors.ts";
import type {
  Dispatch,
  ExecuteFrame,
  NewRun,
  ToCoordinator,
  ToWorker,
  WorkerEndpoint,
} from "../../../run/worker-protocol-types.ts";
import { checkSameFormat } from "../conversion/check-same-format.ts";
import { workerFromWire } from "../conversion/common-proto-messages.ts";
import { fromConnectError } from "../conversion/errors.ts";
import { type LinkResponse, WorkerService } from "../gen/agentmatic/v1/worker_pb.ts";
import { batchFrames, type EventLoopYield } from "../streams/batch-frames.ts";
import { flatMapAsync } from "../streams/flat-map-async.ts";
import { EventBatchCodec } from "./event-batch-codec.ts";
import {
  decodeLinkResponses,
  encodeLinkRequests,
  estimateFrameBytes,
  executeFrameFromWire,
  runToWire,
  skipUnknownFrames,
} from "./proto-conversion.ts";

export type WorkerClient = WorkerEndpoint & { close(): Promise<void> };

/**
 * Calls throw `AgentmaticError`, but a stream ends normally when its signal aborts. `close` aborts all open calls and
 * then calls `disconnect` once.
 */
export function workerClient(
  transport: Transport,
  disconnect?: () => void | Promise<void>,
  turn?: EventLoopYield,
): WorkerClient {
  const client = createClient(WorkerService, transport);
  const closing = new AbortController();
  let closed: Promise<void> | undefined;

  /** Makes a streaming call that ends when the caller aborts, stops iterating or calls `close`. */
  async function* stream<Message, Frame>(
    signal: AbortSignal,
    call: (signal: AbortSignal) => AsyncIterable<Message>,
    convert: (message: Message) => readonly Frame[],
    onEnd?: () => void,
  ): AsyncGenerator<Frame, void, undefined> {
    const stopped = new AbortController();
    try {
      const combined = AbortSignal.any([signal, closing.signal, stopped.signal]);
      for await (const message of call(combined)) for (const frame of convert(message)) yield frame;
    } catch (thrown) {
      if (!signal.aborted) throw fromConnectError(thrown, closing.signal);
    } finally {
      stopped.abort();
      onEnd?.();
    }
  }

  return {
    async describe(signal) {
      const signals = signal ? [signal, closing.signal] : [closing.signal];
      try {
        const response = await client.describe({}, { signal: AbortSignal.any(signals) });
        if (response.worker) checkSameFormat("worker", response.worker.storeFormat);
        return { worker: workerFromWire("worker", response.worker), draining: response.draining };
      } catch (thrown) {
        throw fromConnectError(
          thrown,
          signals.find((candidate) => candidate.aborted),
        );
      }
    },

    link(inbound: AsyncIterable<ToWorker>, signal: AbortSignal): AsyncIterable<ToCoordinator> {
      // The transport does not close the request iterator when the call ends, so `onEnd` does.
      const codec = new EventBatchCodec();
      const read = (message: LinkResponse) => decodeLinkResponses(message, codec);
      const outbound = batchFrames(inbound, estimateFrameBytes, turn);
      const iterator = flatMapAsync(outbound, encodeLinkRequests, (thrown) => thrown)[Symbol.asyncIterator]();
      const requests = { [Symbol.asyncIterator]: () => iterator };
      const onEnd = () => void iterator.return?.();
      return stream(signal, (combined) => client.link(requests, { signal: combined }), read, onEnd);
    },

    execute(run: NewRun | Dispatch, signal: AbortSignal): AsyncIterable<ExecuteFrame> {
      return stream(
        signal,
        (combined) => client.executeStream({ run: runToWire(run) }, { signal: combined }),
        skipUnknownFrames(executeFrameFromWire),
      );
    },

    close() {
      closing.abort(new AgentmaticError("Cancelled", "the connection to the worker was closed"));
      closed ??= Promise.resolve(disconnect?.());
      return closed;
    },
  };
}
