import { expect, test } from "vitest";
import { createContentRecorder } from "../../../../../src/run/telemetry/tracing/content-recorder.ts";

const secret = "ada@example.test";

test.each([
  ["a conversation summary", "messages[].content", { promptEdits: { skipped: { count: 2, summary: secret } } }],
  ["a JSON tool error", "**.email", { content: [{ output: { type: "error-json", value: { message: secret } } }] }],
])("redaction hides %s, which can quote redacted values", (_what, pattern, message) => {
  const state = { messages: [message] };
  expect(createContentRecorder({})?.text(state)).toContain(secret);
  expect(createContentRecorder({ redact: [pattern] })?.text(state)).not.toContain(secret);
});
