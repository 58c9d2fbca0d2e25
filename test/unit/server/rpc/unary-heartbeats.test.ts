import { Code, ConnectError, createClient, createConnectRouter } from "@connectrpc/connect";
import { createUniversalHandlerClient } from "@connectrpc/connect/protocol";
import { createTransport } from "@connectrpc/connect/protocol-connect";
import { compressionGzip } from "@connectrpc/connect-node";
import { describe, expect, it } from "vitest";
import { RunService } from "../../../../src/server/rpc/gen/agentmatic/v1/service_pb.ts";
import { withUnaryHeartbeats } from "../../../../src/server/rpc/unary-heartbeats.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";

describe.each([false, true])("a slow Wait (binary: %s)", (useBinaryFormat) => {
  async function waitFor(durationMs: number, headers: Record<string, string> = { "agentmatic-heartbeats": "true" }) {
    const { clock, timers } = virtualPorts();
    const [called, result] = [
      Promise.withResolvers<void>(),
      Promise.withResolvers<{ result: { outputJson: string } }>(),
    ];
    const router = createConnectRouter({ acceptCompression: [compressionGzip] }).rpc(RunService.method.wait, () => {
      called.resolve();
      return result.promise;
    });
    const send = createUniversalHandlerClient(router.handlers.map((handler) => withUnaryHeartbeats(handler, timers)));
    const startMs = clock.monotonicMs();
    const writesMs: number[] = [];
    async function* timed(body: AsyncIterable<Uint8Array>) {
      for await (const bytes of body) if (writesMs.push(clock.monotonicMs() - startMs)) yield bytes;
    }
    const transport = createTransport({
      httpClient: (request) => send(request).then((response) => ({ ...response, body: timed(response.body) })),
      baseUrl: "http://localhost",
      useBinaryFormat,
      interceptors: [],
      acceptCompression: [compressionGzip],
      sendCompression: null,
      compressMinBytes: 1e6,
      readMaxBytes: 1e6,
      writeMaxBytes: 1e6,
    });
    const response = createClient(RunService, transport).wait({ runId: "r" }, { headers });
    await called.promise;
    await clock.advance(durationMs);
    return { result, response, writesMs };
  }

  it.each(["short", "compressed".repeat(1_000)])(
    "sends padding that the stock client skips (%#)",
    async (outputJson) => {
      const { result, response, writesMs } = await waitFor(80_000);
      expect(writesMs).toEqual([45_000, 60_000, 75_000]);
      result.resolve({ result: { outputJson } });
      expect((await response).result?.outputJson).toBe(outputJson);
    },
  );

  it.each<Record<string, string>>([{}, { via: "1.1 proxy" }, { "agentmatic-heartbeats": "false" }])(
    "keeps a late error's code with %o",
    async (headers) => {
      const { result, response } = await waitFor(80_000, headers);
      result.reject(new ConnectError("gone", Code.NotFound));
      await expect(response).rejects.toMatchObject({ code: Code.NotFound });
    },
  );

  it.each([40_000, 50_000])("fails if an error occurs after %i ms", async (durationMs) => {
    const { result, response } = await waitFor(durationMs);
    result.reject(new ConnectError("gone", Code.NotFound));
    await expect(response).rejects.toMatchObject(
      durationMs < 45_000 ? { code: Code.NotFound } : { name: "ConnectError" },
    );
  });
});
