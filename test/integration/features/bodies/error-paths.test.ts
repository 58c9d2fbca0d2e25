/** One table of thrown values through every path on which an error reaches other code. */

import { readFileSync } from "node:fs";
import { describe, expect, test } from "vitest";
import { z } from "zod";
import { unwrapNodeError } from "../../../../src/engine/policy/error-classification.ts";
import type { ErrorValue } from "../../../../src/errors.ts";
import { Agent, AgentmaticError, Command, MemorySaver, tool, workflow } from "../../../../src/mod.ts";
import { maxEncodedChars } from "../../../../src/run/errors/copy/encode-thrown.ts";
import { runErrorValue } from "../../../../src/run/errors/run-error-value.ts";
import { fromRunErrorValue } from "../../../../src/run/errors/serialize-error-cause.ts";
import { errorFromWire, errorToWire } from "../../../../src/server/rpc/conversion/common-proto-messages.ts";
import { scriptedModel, toolCall } from "../../../../src/testing/mod.ts";
import { toSafeError, withoutStacks } from "../../../../src/util/safe-error.ts";
import { inApp } from "../../../support/in-app.ts";
import { expectWarnings } from "../../../support/warnings.ts";

expectWarnings("is stored without some of its data");

class ApiError extends Error {}
class TokenExpired extends ApiError {
  override name = "TokenExpired";
  channel = "c1";
  expiredAt = new Date(1_000);
  account = { id: 7n, scopes: ["post"] };
}
class Refusal {
  message = text;
  reason = "quota";
}

const text = "The card has expired";
const tokenFields = { name: "TokenExpired", channel: "c1", expiredAt: new Date(1_000), account: { id: 7n } };
const clientObject = { message: text, code: "PGRST116", details: { rows: 0 }, hint: null };

interface Row {
  readonly name: string;
  readonly create: () => unknown;
  readonly type?: abstract new (...args: never[]) => unknown;
  readonly fields: unknown;
}

const rows: Row[] = [
  { name: "an Error", create: () => new Error(text), type: Error, fields: { message: text } },
  { name: "a TypeError", create: () => new TypeError(text), type: TypeError, fields: { message: text } },
  { name: "a subclass", create: () => new TokenExpired(text), type: ApiError, fields: tokenFields },
  {
    name: "an error with a cause",
    create: () => new Error(text, { cause: new TokenExpired("inner") }),
    fields: { cause: expect.any(TokenExpired) },
  },
  {
    name: "an AggregateError",
    create: () => new AggregateError([new TokenExpired("one")], text),
    type: AggregateError,
    fields: { errors: [expect.any(TokenExpired)] },
  },
  {
    name: "an HTTP client's error",
    create: () => Object.assign(new Error(text), { response: { status: 402, data: { decline: "expired" } } }),
    fields: { response: { status: 402, data: { decline: "expired" } } },
  },
  {
    name: "a DOMException",
    create: () => new DOMException(text, "DataError"),
    type: DOMException,
    fields: { name: "DataError" },
  },
  {
    name: "a ZodError",
    create: () => z.string({ error: text }).safeParse(1).error,
    type: z.ZodError,
    fields: { issues: [{ message: text }] },
  },
  {
    name: "an AgentmaticError",
    create: () => new AgentmaticError("NotFound", text, { details: { order: 7 } }),
    type: AgentmaticError,
    fields: { code: "NotFound", details: { order: 7 } },
  },
  { name: "a plain object", create: () => ({ ...clientObject }), fields: clientObject },
  { name: "an object with a method", create: () => ({ ...clientObject, retry() {} }), fields: clientObject },
  { name: "a response's body", create: () => ({ error: { message: text } }), fields: { error: { message: text } } },
  { name: "an instance that is no Error", create: () => new Refusal(), fields: { message: text, reason: "quota" } },
  { name: "a string", create: () => text, fields: text },
];

describe.each(rows)("$name", ({ create, type, fields }) => {
  const fail = () => Promise.reject(create());
  const failing = () => workflow("failing", (_input: number, ctx) => ctx.task("publish", fail));
  function expectThrown(thrown: unknown): void {
    if (type) expect(thrown).toBeInstanceOf(type);
    expect({ thrown }).toMatchObject({ thrown: fields });
  }
  function expectWrapped(error: unknown): void {
    expect(error).toMatchObject({ code: "NodeFailed", message: expect.stringContaining(text) });
    expectThrown(unwrapNodeError(error));
  }

  test.each(["task", "subgraph", "child"] as const)("is caught from a %s, also in a replay", async (path) => {
    const inner = failing();
    const caught: unknown[] = [];
    const outer = workflow("outer", async (_input: number, ctx) => {
      const calls = {
        task: () => ctx.task("publish", fail),
        subgraph: () => ctx.invoke(inner, 0),
        child: () => ctx.runChild(inner, 0),
      };
      await calls[path]().catch((error: unknown) => caught.push(error));
      ctx.interrupt("Continue?");
    });
    const { graphs } = await inApp({ outer, inner });
    await graphs.outer.invoke(0, { threadId: "t" });
    await graphs.outer.invoke(new Command({ resume: true }), { threadId: "t" });
    expect(caught).toHaveLength(2);
    caught.forEach(path === "task" ? expectThrown : expectWrapped);
  });

  test("is described to the model if a tool throws it", async () => {
    const model = scriptedModel([toolCall("pay", {}), "Noted."]);
    const pay = tool({ name: "pay", description: "Pays", input: z.object({}), execute: fail });
    await Agent.builder("payer").llm(model).tools([pay]).build().invoke("Pay.");
    const output = { type: "error-text", value: expect.stringContaining(text) };
    expect(model.calls[1]!.prompt.at(-1)).toMatchObject({ content: [{ output }] });
  });

  test("reaches a cleanup handler, also in the process that takes over, and the run's result", async () => {
    const seen: unknown[] = [];
    const entered = Promise.withResolvers<void>();
    const cleanup = (_input: unknown, { error }: { error: unknown }) => {
      entered.resolve();
      return seen.push(error) === 1 ? new Promise<void>(() => undefined) : undefined;
    };
    const job = workflow({ name: "job", cleanup }, (_input: number, ctx) => ctx.task("publish", fail));
    const saver = new MemorySaver();
    const first = await inApp({ job }, saver);
    const { id } = await first.graphs.job.submit(0);
    await entered.promise;
    await first.close({ drainMs: 0 });
    const run = (await inApp({ job }, saver)).graphs.job.run(id);
    expectWrapped(await run.result().catch((error: unknown) => error));
    expect(seen).toHaveLength(2);
    seen.forEach(expectWrapped);
  });

  test("reaches the caller of an app, also over RPC", async () => {
    const { graphs } = await inApp({ job: failing() });
    const error = await graphs.job.invoke(0, { threadId: "t" }).catch((thrown: unknown) => thrown);
    expectWrapped(error);
    expectWrapped(fromRunErrorValue(errorFromWire(errorToWire(runErrorValue(error as AgentmaticError)))));
  });
});

const failedWith = (cause: unknown) => runErrorValue(new AgentmaticError("NodeFailed", "failed", { cause }));

test("a retry policy matches the base class of a child's error", async () => {
  let calls = 0;
  const child = workflow("child", (_input: number) => (++calls === 1 ? Promise.reject(new TokenExpired()) : "done"));
  const retryPolicy = { retryOn: [ApiError], initialInterval: 1 };
  const parent = workflow("parent", (_input: number, ctx) =>
    ctx.task({ name: "call", retryPolicy }, () => ctx.runChild(child, 0)),
  );
  expect(await (await inApp({ parent, child })).graphs.parent.invoke(0, { threadId: "t" })).toBe("done");
});

test("a run's error has no credentials, and shows a tenant no fields", () => {
  const request = { config: { headers: { authorization: "Bearer hunter2" } }, apiKey: "hunter2", host: "db.internal" };
  for (const thrown of [Object.assign(new Error(text), request), { message: text, ...request }]) {
    const error = failedWith(thrown);
    expect(JSON.stringify(error)).toContain("db.internal");
    expect(JSON.stringify(error)).not.toContain("hunter2");
    expect(JSON.stringify(withoutStacks({ error }))).not.toContain("db.internal");
  }
});

test("an error with too much data keeps its class, code and status", () => {
  const data = Object.fromEntries(Array.from({ length: 5_000 }, (_, index) => [`field${index}`, "x".repeat(200)]));
  const error = failedWith(Object.assign(new TokenExpired(text), data, { code: "expired", status: 402 }));
  expect(error.cause!.encoded!.length).toBeLessThanOrEqual(maxEncodedChars);
  expect(fromRunErrorValue(error).cause).toBeInstanceOf(TokenExpired);
  expect(fromRunErrorValue(error).cause).toMatchObject({ message: text, code: "expired", status: 402 });
});

test("a malformed encoding leaves the plain description", () => {
  const cause = { name: "TokenExpired", message: text, encoded: "{" };
  expect(fromRunErrorValue({ code: "NodeFailed", message: "", cause }).cause).toMatchObject({
    name: cause.name,
    message: text,
  });
});

test("reads the stored form of release 0.8", () => {
  const stored = readFileSync(new URL("../../../fixtures/run-error.json", import.meta.url), "utf8");
  const { cause } = fromRunErrorValue(JSON.parse(stored) as ErrorValue);
  expect(cause).toBeInstanceOf(TokenExpired);
  expect(cause).toMatchObject({ ...tokenFields, message: text, cause: clientObject });
});

test("reads a stored error whose whole message is only in its encoding", () => {
  const stored = readFileSync(new URL("../../../fixtures/run-error-quoted-values.json", import.meta.url), "utf8");
  const error = JSON.parse(stored) as ErrorValue;
  expect(fromRunErrorValue(error).cause).toMatchObject({ message: "Failed query: select $1\nparams: ada" });
  expect(JSON.stringify(toSafeError(error))).not.toContain("ada");
});

test("readers do not get the values in a message that release 0.8 has stored whole", () => {
  const message = "Failed query: select $1\nparams: ada";
  const cause = { name: "Error", message, stack: `Error: ${message}\n    at query (db.ts:1:2)` };
  const safe = toSafeError({ code: "NodeFailed", message, cause });
  expect(JSON.stringify(safe)).not.toContain("ada");
  expect(safe.cause?.stack).toContain("db.ts:1:2");
});
