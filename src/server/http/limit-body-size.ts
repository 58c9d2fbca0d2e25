import type { MiddlewareHandler } from "hono";
import { inputTooLarge } from "../../run/request/input-limits.ts";
import { copyRequest } from "./copy-request.ts";

/**
 * Throws `ResourceExhausted` for a request body over `maxBytes`. Hono's `bodyLimit` trusts `Content-Length`, which is wrong
 * after decompression, and fails on the requests of some frameworks: see `copyRequest`.
 */
export function limitBodySize(maxBytes: number): MiddlewareHandler {
  return async ({ req }, next) => {
    const { method, headers, body, bodyUsed } = req.raw;
    if (body && !bodyUsed && method !== "GET" && method !== "HEAD") {
      if (Number(headers.get("content-length")) > maxBytes) throw inputTooLarge("body", "bytes", maxBytes);
      req.raw = copyRequest(req.raw, { body: await readAtMost(body, maxBytes) });
    }
    await next();
  };
}

/** Does not cancel an oversized body, which would close the connection before the error is sent. */
async function readAtMost(body: ReadableStream<Uint8Array>, maxBytes: number): Promise<Uint8Array> {
  const reader = body.getReader();
  // A list of tiny chunks would take many times their size.
  let buffer = new Uint8Array();
  let size = 0;
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const end = size + chunk.value.length;
    if (end > maxBytes) throw inputTooLarge("body", "bytes", maxBytes);
    if (end > buffer.length) {
      const grown = new Uint8Array(Math.min(maxBytes, Math.max(end, 2 * size)));
      grown.set(buffer);
      buffer = grown;
    }
    buffer.set(chunk.value, size);
    size = end;
  }
  return buffer.subarray(0, size);
}
