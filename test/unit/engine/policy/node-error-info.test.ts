import fc from "fast-check";
import { describe, expect, test } from "vitest";
import { toNodeErrorInfo } from "../../../../src/engine/policy/node-error-info.ts";
import { AgentmaticError } from "../../../../src/errors.ts";
import { mentioning } from "../../../support/error-matchers.ts";

const describeError = (thrown: unknown) => toNodeErrorInfo("pay", thrown, 3, { amount: 5 }).error;

describe("toNodeErrorInfo", () => {
  test("includes the node, attempts, input and error details", () => {
    const details = { kind: "idle", limitMs: 100, elapsedMs: 100 };
    const thrown = new AgentmaticError("Timeout", '"pay" sent no heartbeat', { details });
    expect(toNodeErrorInfo("pay", thrown, 3, { amount: 5 })).toEqual({
      node: "pay",
      error: { code: "Timeout", message: '"pay" sent no heartbeat', details },
      attempts: 3,
      input: { amount: 5 },
    });
  });

  const rows: [string, unknown, string][] = [
    ["an error", new Error("no answer"), "no answer"],
    ["an error without a message", new RangeError(), "RangeError"],
    ["a string", "no answer", mentioning("no answer")],
    ["undefined", undefined, mentioning("undefined")],
    ["null", null, mentioning("null")],
    ["a number", 42, mentioning("42")],
    ["a symbol", Symbol("s"), mentioning("Symbol(s)")],
    ["a function", () => 1, mentioning("function")],
    ["an object without a message", { secret: "state" }, mentioning("object")],
    ["an object with a message", { message: "no answer", secret: "state" }, "no answer"],
    ["an object without a prototype", Object.create(null), mentioning("object")],
    ["a third-party error with details", Object.assign(new Error("x"), { details: { field: "state" } }), "x"],
    ["a frozen error", Object.freeze(new Error("frozen")), "frozen"],
    ["an error with a non-string message", Object.assign(new Error("x"), { message: 5 }), "Error"],
    ["an AggregateError", new AggregateError([new Error("one"), "two"], "both"), mentioning("both", "one", "two")],
    [
      "an AggregateError without a message",
      new AggregateError([new Error("one")]),
      mentioning("AggregateError", "one"),
    ],
    [
      "an AggregateError with many errors",
      new AggregateError(
        Array.from({ length: 8 }, (_, index) => new Error(`e${index}`)),
        "all",
      ),
      expect.stringMatching(/^all\W+e0\W+e1\W+e2\W+e3\W+e4\D+3\D*$/),
    ],
  ];
  test.each(rows)("describes %s", (_name, thrown, message) => {
    expect(describeError(thrown)).toEqual({ code: "NodeFailed", message });
    expect(describeError(thrown).message).not.toMatch(/secret|state/);
  });

  test("handles throwing getters, revoked proxies and circular errors", () => {
    const hostile = Object.defineProperty(new Error("x"), "message", {
      get: () => {
        throw new Error("getter failed");
      },
    });
    expect(describeError(hostile)).toEqual({ code: "NodeFailed", message: "Error" });
    const { proxy, revoke } = Proxy.revocable(new Error("x"), {});
    revoke();
    expect(describeError(proxy)).toEqual({ code: "NodeFailed", message: mentioning("object") });
    const circular = new AggregateError([], "round");
    circular.errors.push(circular);
    expect(describeError(circular)).toEqual({ code: "NodeFailed", message: "round (round)" });
  });

  test("keeps the code and primitive details of an error from another copy of the package", () => {
    const details = { field: "x", state: { secret: 1 }, run: () => 1 };
    const thrown = { name: "AgentmaticError", code: "Timeout", message: "late", details };
    expect(describeError(thrown)).toEqual({ code: "Timeout", message: "late", details: { field: "x" } });
    expect(describeError({ name: "AgentmaticError", code: "Invented", message: "late" })).toEqual({
      code: "NodeFailed",
      message: "late",
    });
  });

  test("never throws, and limits the message length", () => {
    fc.assert(
      fc.property(
        fc.anything({
          withNullPrototype: true,
          withBigInt: true,
          withDate: true,
          withMap: true,
          withSparseArray: true,
        }),
        (thrown) => {
          const { code, message } = describeError(thrown);
          expect(typeof message).toBe("string");
          expect(message.length).toBeLessThanOrEqual(4_001);
          expect(code).toBe("NodeFailed");
        },
      ),
    );
    expect(describeError(new Error("x".repeat(1e6))).message.length).toBe(4_001);
  });
});
