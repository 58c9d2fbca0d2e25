import { join } from "node:path";
import { expect, it } from "vitest";
import { run } from "../../../test/support/process.ts";
import type { Report } from "../report.ts";

const main = join(import.meta.dirname, "..", "main.ts");

it("survives a kill, and escalates an unanswered approval across restarts", async () => {
  const { code, output } = await run(process.execPath, ["--disable-warning=ExperimentalWarning", main], {
    timeoutMs: 90_000,
  });
  const last = output.trimEnd().split("\n").at(-1)!;
  expect(last, output).toMatch(/^RESULT \{/);
  const { calls, modelCalls, asked, answer } = JSON.parse(last.slice("RESULT ".length)) as Report["result"];
  const uuid = expect.stringMatching(/^[\da-f-]{36}$/);
  expect(new Set(calls.flatMap(({ keys }) => keys)).size).toBe(3);
  expect(calls).toEqual([
    // Its result was stored, so it is not repeated.
    { call: "search_flights(Oslo)", started: [1], finished: [1], keys: [uuid] },
    // The kill interrupted this call, so it is retried with the same key.
    { call: "search_flights(Bergen)", started: [1, 2], finished: [2], keys: [uuid] },
    // This call runs only after approval.
    { call: "escalate_booking(Bergen)", started: [4], finished: [4], keys: [uuid] },
  ]);
  expect(asked).toEqual([
    { type: "approval", tool: "book_flight", input: { city: "Bergen", fare: 95 }, toolCallId: "call-3" },
    { type: "approval", tool: "escalate_booking", input: { city: "Bergen", fare: 95 }, toolCallId: "call-4" },
  ]);
  // The model is called once per turn, across all four processes.
  expect(modelCalls).toBe(4);
  expect(answer).toBe("Bergen is booked for 95.");
  expect(code).toBe(0);
});
