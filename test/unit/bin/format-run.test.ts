import { expect, test } from "vitest";
import { formatFrame } from "../../../bin/commands/cluster/format/format-run.ts";
import type { JoinFrame } from "../../../src/run/api/runs-api.ts";

function formatEnd(values: readonly unknown[], isTerminal: boolean): string {
  const run = { runId: "r1", threadId: "t1", status: values.length > 0 ? "interrupted" : "succeeded" };
  const interrupts = values.map((value, index) => ({ id: `i${index}`, value }));
  return formatFrame({ type: "end", run, interrupts, output: { notes: ["state"] } } as unknown as JoinFrame, {
    isTerminal,
  });
}

test("a terminal shows a question with its arguments, and no state after it", () => {
  const question = { reason: "x".repeat(200), order: "7" };
  expect(formatEnd([question], true).split("\n")).toEqual([
    "interrupted",
    `asks i0: ${JSON.stringify(question)}`,
    "answer with: agentmatic runs resume t1 '<json>'",
  ]);
});

test.each([
  ["a question in a pipe", ["send it?"], false],
  ["a wait on a terminal", [{ type: "sleep" }], true],
  ["a result on a terminal", [], true],
])("%s ends with the state", (_name, values, isTerminal) => {
  const text = formatEnd(values, isTerminal);
  expect(JSON.parse(text.slice(text.indexOf("\n{")))).toEqual({ notes: ["state"] });
});
