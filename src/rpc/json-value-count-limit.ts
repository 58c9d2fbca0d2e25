/**
 * Rejects an RPC message with too many JSON values before Connect parses it. Interceptors run too late for this: 18 MiB of
 * empty objects take about 1 GB once parsed.
 */
import type { DescMessage } from "@bufbuild/protobuf";
import { BinaryReader, WireType } from "@bufbuild/protobuf/wire";
import { ValueSchema } from "@bufbuild/protobuf/wkt";
import type { UniversalHandler, UniversalServerRequest } from "@connectrpc/connect/protocol";
import { AgentmaticError } from "../errors.ts";
import { checkValueCount, inputTooLarge, maxInputValues, minBytesToCount } from "../run/request/input-limits.ts";
import { toConnectError } from "./conversion/errors.ts";

type Decompress = (bytes: Uint8Array) => Promise<Uint8Array>;
type Inspect = (chunks: readonly Uint8Array[], compressed: boolean) => Promise<void>;

/** One byte of flags and four of length precede each message of gRPC and of Connect's streams. */
const envelopeHeaderBytes = 5;
/** The recursion limit of the protobuf parser. */
const maxMessageDepth = 100;

/** Wraps a handler so that it fails such calls with `ResourceExhausted`. Pass `decompress` if it accepts compression. */
export function limitRequestValues(handler: UniversalHandler, decompress?: Decompress): UniversalHandler {
  const { input } = handler.method;
  const takesValues = containsValue(input);
  const limited = (request: UniversalServerRequest) => {
    const type = request.header.get("content-type")?.toLowerCase() ?? "";
    const isJson = type.includes("json");
    if (request.method !== "POST" || !(isJson || takesValues)) return handler(request);
    const inspect: Inspect = async (chunks, compressed) => {
      const bytes = compressed && decompress ? await decompress(concat(chunks)) : concat(chunks);
      try {
        if (isJson) checkValueCount("request", bytes);
        else checkBinary(input, bytes);
      } catch (thrown) {
        // Any other error means a malformed message, which Connect reports itself.
        if (AgentmaticError.is(thrown)) throw toConnectError(thrown);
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

function containsValue(desc: DescMessage, seen: Set<DescMessage> = new Set()): boolean {
  if (desc.typeName === ValueSchema.typeName) return true;
  seen.add(desc);
  return desc.fields.some(({ message }) => message && !seen.has(message) && containsValue(message, seen));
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

/** Counts list items and map entries of message type, which is one for each JSON value below the root. */
function checkBinary(root: DescMessage, bytes: Uint8Array): void {
  const reader = new BinaryReader(bytes);
  let count = 0;
  const scan = (desc: DescMessage, end: number, depth: number, isMapEntry: boolean): void => {
    while (reader.pos < end) {
      const [number, wireType] = reader.tag();
      const field = isMapEntry ? undefined : desc.fields.find((candidate) => candidate.number === number);
      // The value of a map entry is its field 2.
      const nested = isMapEntry && number === 2 ? desc : field?.message;
      if (!nested || wireType !== WireType.LengthDelimited || depth > maxMessageDepth) {
        reader.skip(wireType, number);
        continue;
      }
      const isItem = field !== undefined && field.fieldKind !== "message";
      if (isItem && ++count > maxInputValues) throw inputTooLarge("request", "values", maxInputValues);
      const length = reader.uint32();
      scan(nested, reader.pos + length, isMapEntry ? depth : depth + 1, field?.fieldKind === "map");
    }
  };
  scan(root, bytes.length, 0, false);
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
