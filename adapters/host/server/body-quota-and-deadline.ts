/** Applies the client's memory quota and the request deadline to request bodies. */
import type { DescMethod } from "@bufbuild/protobuf";
import type { UniversalServerRequest } from "@connectrpc/connect/protocol";
import { AgentmaticError } from "../../../src/errors.ts";
import { copyRequest } from "../../../src/server/http/copy-request.ts";
import { toConnectError } from "../../../src/server/rpc/conversion/errors.ts";
import type { LimitedCall } from "./call-limiter.ts";

/** Smaller chunks are merged, because the RPC library rescans all chunks of a message whenever one arrives. */
const minChunkBytes = 4 * 1024;
const blockBytes = 16 * 1024;

/** Wraps an RPC request so that it fails with `ResourceExhausted` if the client exceeds its memory quota. */
export function limitRpcBody(
  request: UniversalServerRequest,
  call: LimitedCall,
  kind: DescMethod["methodKind"],
): UniversalServerRequest {
  const type = request.header.get("content-type") ?? "";
  const enveloped = type.startsWith("application/grpc") || type.startsWith("application/connect+");
  const streaming = kind === "client_streaming" || kind === "bidi_streaming";
  const options = { enveloped, streaming, createError: () => toConnectError(quotaExceededError()) };
  return { ...request, body: readWithLimits(request.body as AsyncIterable<Uint8Array>, call, options) };
}

/** Wraps a plain HTTP request so that reading its body fails if the client exceeds its memory quota. */
export function limitHttpBody(request: Request, call: LimitedCall): Request {
  if (request.method === "GET" || request.method === "HEAD" || !request.body) return request;
  const chunks = readWithLimits(request.body, call, {
    enveloped: false,
    streaming: false,
    createError: quotaExceededError,
  });
  const body = new ReadableStream<Uint8Array>({
    async pull(controller) {
      const { done, value } = await chunks.next();
      if (done) controller.close();
      else controller.enqueue(value);
    },
    cancel: async () => void (await chunks.return(undefined)),
  });
  return copyRequest(request, { body });
}

function quotaExceededError(): AgentmaticError {
  const text = "Too many large messages are in flight from this address. Send fewer at once and retry.";
  return new AgentmaticError("ResourceExhausted", text);
}

interface BodyOptions {
  /** Whether each message has gRPC's five-byte length prefix. */
  readonly enveloped: boolean;
  /** Whether the client streams messages, in which case no deadline applies between them. */
  readonly streaming: boolean;
  readonly createError: () => Error;
}

async function* readWithLimits(
  body: AsyncIterable<Uint8Array>,
  call: LimitedCall,
  { enveloped, streaming, createError }: BodyOptions,
): AsyncGenerator<Uint8Array> {
  const envelopes = enveloped ? new EnvelopeScanner() : undefined;
  const block = new ChunkBuffer();
  let received = 0;
  try {
    for await (const chunk of body) {
      received += chunk.length;
      const unfinished = envelopes ? envelopes.read(chunk) : received;
      if (!call.reserveBytes(unfinished)) throw createError();
      if (streaming) call.expectData(unfinished > 0);
      const isWhole = unfinished === 0 && block.isEmpty;
      if (chunk.length >= minChunkBytes || isWhole) {
        yield* block.take();
        yield chunk;
        continue;
      }
      if (!block.fits(chunk)) yield* block.take();
      block.add(chunk);
      if (unfinished === 0) yield* block.take();
    }
    yield* block.take();
  } finally {
    call.reserveBytes(0);
    call.expectData(false);
  }
}

class ChunkBuffer {
  #bytes: Uint8Array | undefined;
  #filled = 0;

  get isEmpty(): boolean {
    return this.#filled === 0;
  }

  fits(chunk: Uint8Array): boolean {
    return this.#filled + chunk.length <= blockBytes;
  }

  add(chunk: Uint8Array): void {
    this.#bytes ??= new Uint8Array(blockBytes);
    this.#bytes.set(chunk, this.#filled);
    this.#filled += chunk.length;
  }

  *take(): Generator<Uint8Array> {
    if (this.#filled === 0) return;
    yield this.#bytes!.slice(0, this.#filled);
    this.#filled = 0;
  }
}

class EnvelopeScanner {
  readonly #header = new Uint8Array(5);
  #headerBytes = 0;
  #length = 0;
  #remaining = 0;

  /** Consumes a chunk and returns the size of the message it leaves incomplete, or 0 at a message boundary. */
  read(chunk: Uint8Array): number {
    for (let offset = 0; offset < chunk.length; ) {
      if (this.#remaining > 0) {
        const bytes = Math.min(this.#remaining, chunk.length - offset);
        this.#remaining -= bytes;
        offset += bytes;
        continue;
      }
      this.#header[this.#headerBytes++] = chunk[offset++]!;
      if (this.#headerBytes < this.#header.length) continue;
      this.#headerBytes = 0;
      this.#length = this.#remaining = new DataView(this.#header.buffer).getUint32(1);
    }
    return this.#remaining > 0 ? this.#length : this.#headerBytes;
  }
}
