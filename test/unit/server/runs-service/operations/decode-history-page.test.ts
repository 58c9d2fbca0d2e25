import { expect, test } from "vitest";
import type { ThreadState } from "../../../../../src/run/api/runs-api.ts";
import { decodeHistoryPage } from "../../../../../src/server/runs-service/operations/decode-history-page.ts";
import { errorWith } from "../../../../support/error-matchers.ts";

test("limits the text of a page that has few values", () => {
  const state = { values: "x".repeat(1_000_000) } as ThreadState;
  const decode = (length: number) => decodeHistoryPage(Array.from({ length }), () => state);
  expect(() => decode(1_000)).toThrow(errorWith("InvalidArgument", { maxLimit: 250 }));
  expect(decode(250)).toHaveLength(250);
});
