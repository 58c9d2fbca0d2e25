import { expect, test } from "vitest";
import { AgentMessageTracker } from "../../../../src/storage/feed/agent-message-tracker.ts";

/** Each step is a token, a notice, or "=" and the stored text. A token with "+" comes from the second attempt. */
test.each([
  ["a b =ab", "a b complete"],
  ["a =abc", "a bc complete"],
  ["a gap c =abc", "a bc complete"],
  ["gap c =abc", "whole"],
  ["gap +a =ab", "a b complete"],
  ["x gap y retract +a =a", "x reset a complete"],
  ["x =a", "x reset whole"],
  ["=a a =a", "whole"],
])("%s is shown as %s", (steps, expected) => {
  const tracker = new AgentMessageTracker();
  const updates = steps.split(" ").flatMap((step) => {
    if (step === "retract") return tracker.retract();
    if (step[0] === "=") return tracker.complete([{ id: "m", content: [{ type: "text", text: step.slice(1) }] }]);
    if (step !== "gap") return tracker.apply({ type: "text-delta", id: "m", delta: step.at(-1) }, step.length);
    tracker.gap(1);
    return [];
  });
  const shown = updates.map((update) => {
    if ("chunk" in update && "delta" in update.chunk) return update.chunk.delta;
    return update.type === "complete" && !update.isStreamed ? "whole" : update.type;
  });
  expect(shown.join(" ")).toBe(expected);
});
