import { describe, expect, it } from "vitest";
import { isInternalError } from "../../../../adapters/host/liveness/uncaught-errors.ts";
import { parseAddress } from "../../../../adapters/host/network/address.ts";
import { codeFolder } from "../../../../adapters/host/package-info.ts";

function thrownBy(body: () => unknown): unknown {
  try {
    body();
  } catch (thrown) {
    return thrown;
  }
  return undefined;
}

function errorWithStack(...frames: string[]): Error {
  return Object.assign(new Error("x"), { stack: ["Error: x", ...frames.map((frame) => `    at ${frame}`)].join("\n") });
}

describe("isInternalError", () => {
  it("attributes an error to the code that threw it", () => {
    expect(isInternalError(thrownBy(() => parseAddress("listen", null as never)))).toBe(true);
    expect(isInternalError(thrownBy(() => (undefined as never as { x: number }).x))).toBe(false);
    expect(isInternalError("text")).toBe(false);
    expect(isInternalError(undefined)).toBe(false);
  });

  it("uses the first stack frame outside the runtime", () => {
    const internalFrame = `run (file://${codeFolder}/src/engine/run.ts:1:1)`;
    const userFrame = "node (file:///app/graphs.ts:3:5)";
    expect(isInternalError(errorWithStack("Timeout._onTimeout (node:internal/timers:1:1)", internalFrame))).toBe(true);
    expect(isInternalError(errorWithStack("onTimer (ext:deno_node/timers.ts:1:1)", internalFrame))).toBe(true);
    expect(isInternalError(errorWithStack(userFrame, internalFrame))).toBe(false);
    expect(
      isInternalError(errorWithStack("connect (node:net:1:1)", "processTicksAndRejections (node:internal:1:1)")),
    ).toBe(false);
  });
});
