/**
 * Rejects an RPC message with too many values before Connect parses it. Interceptors run too late for this: 18 MiB of
 * empty objects take about 1 GB once parsed.
 */
import type { UniversalHandler, UniversalServerRequest } from "@connectrpc/connect/protocol";
import { AgentmaticError, invalid } from "../../../errors.ts";
import { checkValueCount, inputTooLarge, maxInputValues, minBytesToCount } from "../../../run/request/input-limits.ts";
import { toConnectError } from "../conversion/errors.ts";
import { countProtobufValues } from "./count-protobuf-values.ts";

type Decompress = (bytes: Uint8Array) => Promise<Uint8Array>;
type Inspect = (chunks: readonly Uint8Array[], compressed: boolean) => Promise<void>;

/** One byte of flags and four of length precede each message of gRPC and of Connect's streams. */
const envelopeHeaderBytes = 5;
/** The busiest streams. Only cluster members may open them, so their binary messages are not inspected. */
const clusterStreams: ReadonlySet<string> = new Set([
  "/agentmatic.v1.WorkerService/Link",
  "/agentmatic.v1.PeerService/Exchange",
]);

/** Wraps a handler so that it fails such calls with `ResourceExhausted`. Pass `decompress` if it accepts compression. */
export function limitRequestValues(handler: UniversalHandler, decompress?: Decompress): UniversalHandler {
  const { input } = handler.method;
  const isClusterStream = clusterStreams.has(handler.requestPath);
  const limited = (request: UniversalServerRequest) => {
    const type = request.header.get("content-type")?.toLowerCase() ?? "";
    const isJson = type.includes("json");
    if (request.method !== "POST" || (isClusterStream && !isJson)) return handler(request);
    const inspect: Inspect = async (chunks, compressed) => {
      const bytes = compressed && decompress ? await decompress(concat(chunks)) : concat(chunks);
      try {
        if (isJson) checkValueCount("request", bytes, 1);
        else if (countProtobufValues(input, bytes, maxInputValues) > maxInputValues)
          throw inputTooLarge("request", "values", maxInputValues);
      } catch (thrown) {
        throw toConnectError(
          AgentmaticError.is(thrown) ? thrown : invalid("request", `is not a valid ${input.typeName} message`),
        );
      }
    };
    const chunks = request.body as AsyncIterable<Uint8Array>;
    const enveloped = type.startsWith("application/grpc") || type.startsWith("application/connect+");
    const compressed = (request.header.get("content-encoding") ?? "identity") !== "identity";
    const body = enveloped ? inspectEnvelopes(chunks, inspect) : inspectUnary(chunks, compressed, inspect);
    return handler({ ...request, body });
  };
  return Object.assign(limited, handler);
}

/** Chunks pass through as they arrive, so Connect's byte limit also bounds what is kept here. */
async function* inspectUnary(
  body: AsyncIterable<Uint8Array>,
  compressed: boolean,
  inspect: Inspect,
): AsyncGenerator<Uint8Array> {
  const chunks: Uint8Array[] = [];
  for await (const chunk of body) {
    chunks.push(chunk);
    yield chunk;
  }
  if (compressed || byteLength(chunks) >= minBytesToCount) await inspect(chunks, compressed);
}

/** Inspects each large or compressed message before passing on the chunk that completes it. */
async function* inspectEnvelopes(body: AsyncIterable<Uint8Array>, inspect: Inspect): AsyncGenerator<Uint8Array> {
  const header = new DataView(new ArrayBuffer(envelopeHeaderBytes));
  const parts: Uint8Array[] = [];
  let headerBytes = 0;
  let received = 0;
  for await (const chunk of body) {
    for (let at = 0; at < chunk.length; ) {
      while (headerBytes < envelopeHeaderBytes && at < chunk.length) header.setUint8(headerBytes++, chunk[at++]!);
      if (headerBytes < envelopeHeaderBytes) break;
      const compressed = (header.getUint8(0) & 1) === 1;
      const length = header.getUint32(1);
      const taken = Math.min(length - received, chunk.length - at);
      if (compressed || length >= minBytesToCount) parts.push(chunk.subarray(at, at + taken));
      at += taken;
      received += taken;
      if (received < length) break;
      if (parts.length > 0) await inspect(parts.splice(0), compressed);
      headerBytes = received = 0;
    }
    yield chunk;
  }
}

function byteLength(chunks: readonly Uint8Array[]): number {
  return chunks.reduce((sum, { length }) => sum + length, 0);
}

function concat(chunks: readonly Uint8Array[]): Uint8Array {
  const bytes = new Uint8Array(byteLength(chunks));
  let at = 0;
  for (const chunk of chunks) {
    bytes.set(chunk, at);
    at += chunk.length;
  }
  return bytes;
}
