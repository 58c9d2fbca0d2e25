/** Gzip support that limits concurrent decompression. */
import type { Compression } from "@connectrpc/connect/protocol";
import { compressionGzip } from "@connectrpc/connect-node";
import { Semaphore } from "../../../src/util/concurrency/semaphore.ts";

/** A message can expand a thousandfold, so limiting concurrency bounds memory use. */
const maxConcurrency = 2;

/** Creates a gzip codec with its own concurrency limit. Each port has one. */
export function createLimitedGzip(): Compression {
  // The port's call limit already bounds the queue.
  const semaphore = new Semaphore({ permits: maxConcurrency, maxWaiting: Infinity, resource: "decompression" });
  return {
    ...compressionGzip,
    decompress: (bytes, readMaxBytes) => semaphore.run(() => compressionGzip.decompress(bytes, readMaxBytes)),
  };
}
