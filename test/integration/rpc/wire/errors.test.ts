import { Code, ConnectError } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-web";
import { describe, expect, it } from "vitest";
import { AgentmaticError, type ErrorCode, errorCodes } from "../../../../src/errors.ts";
import { abortError, fromConnectError, toConnectError } from "../../../../src/server/rpc/conversion/errors.ts";
import { runClient } from "../../../../src/server/rpc/runs/client.ts";

describe("toConnectError", () => {
  it.each(Object.entries(errorCodes))("maps %s to its Connect code and drops the cause", (code, { connect }) => {
    const sent = toConnectError(
      new AgentmaticError(code as ErrorCode, "what happened", { cause: new Error("secret") }),
    );
    expect(sent.code).toBe(connect);
    expect(sent.rawMessage).toBe("what happened");
    expect(sent.cause).toBeUndefined();
  });

  it("passes Connect errors through, and hides the text of unexpected errors", () => {
    const canceled = new ConnectError("canceled", Code.Canceled);
    expect(toConnectError(canceled)).toBe(canceled);
    for (const thrown of [new TypeError("state: 4711"), "state: 4711"]) {
      const { code, rawMessage } = toConnectError(thrown);
      expect(code).toBe(Code.Internal);
      expect(rawMessage).not.toContain("4711");
    }
  });

  it("omits details that do not fit in a header", () => {
    const error = new AgentmaticError("NotFound", "m", { details: { long: "x".repeat(5000) } });
    expect(toConnectError(error).metadata.get("agentmatic-error-details")).toBeNull();
  });
});

describe("fromConnectError", () => {
  it.each([
    ["a refused connection", Code.Unavailable, "Unavailable"],
    ["a stream that was reset", Code.Aborted, "Unavailable"],
    ["a stream closed by an exiting process", Code.Canceled, "Unavailable"],
    ["a missing trailer", Code.Internal, "Unavailable"],
    ["a proxy's 502", Code.Unknown, "Unavailable"],
    ["a server without this service", Code.Unimplemented, "Unsupported"],
    ["a deadline", Code.DeadlineExceeded, "DeadlineExceeded"],
    ["a message that is too large", Code.ResourceExhausted, "ResourceExhausted"],
    ["a gateway's rejection", Code.Unauthenticated, "Unauthenticated"],
  ])("maps %s by its Connect code", (_name, code, expected) => {
    expect(fromConnectError(new ConnectError("m", code))).toMatchObject({ code: expected, message: "m" });
  });

  it("reports a stream that is cut inside a message as unavailable, so that the call is repeated", async () => {
    const headers = { "content-type": "application/connect+json" };
    const fetch = async () => new Response(Uint8Array.of(0, 0, 0, 0, 9, 123), { headers });
    const runs = runClient(createConnectTransport({ baseUrl: "http://localhost", fetch }));
    await expect(runs.join("r1")[Symbol.asyncIterator]().next()).rejects.toMatchObject({ code: "Unavailable" });
  });

  it("ignores malformed metadata and falls back to the Connect code", () => {
    const sent = new ConnectError("m", Code.NotFound, {
      "agentmatic-error-details": "%",
      "agentmatic-retry-after-ms": "x",
    });
    expect(fromConnectError(sent)).toMatchObject({ code: "NotFound", details: {}, retryAfterMs: undefined });
  });

  it("keeps only scalar details", () => {
    const text = encodeURIComponent(JSON.stringify({ field: "a", n: 1, deep: { x: 1 }, list: [1], nothing: null }));
    const sent = new ConnectError("m", Code.NotFound, { "agentmatic-error-details": text });
    expect(fromConnectError(sent).details).toEqual({ field: "a", n: 1 });
  });

  it("prefers the caller's abort reason to the transport error that it caused", () => {
    const timedOut = AbortSignal.abort(new DOMException("late", "TimeoutError"));
    const abortReason = new AgentmaticError("FencedOut", "a newer owner");
    const transportError = new ConnectError("reset", Code.Aborted);
    expect(fromConnectError(transportError, timedOut).code).toBe("DeadlineExceeded");
    expect(fromConnectError(transportError, AbortSignal.abort()).code).toBe("Cancelled");
    expect(fromConnectError(transportError, AbortSignal.abort(abortReason))).toBe(abortReason);
    expect(abortError(new ConnectError("late", Code.DeadlineExceeded)).code).toBe("DeadlineExceeded");
  });

  it("reports a local bug as Internal", () => {
    expect(fromConnectError(new TypeError("x is not a function")).code).toBe("Internal");
  });
});
