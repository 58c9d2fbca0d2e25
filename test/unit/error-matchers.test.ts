import { expect, test } from "vitest";
import { AgentmaticError, invalid } from "../../src/errors.ts";
import { invalidField } from "../support/error-matchers.ts";

const matcher = invalidField("slots", "pool", 12);

test.each([
  [true, invalid("slots", "pool has 12")],
  [false, invalid("region", "pool has 12")],
  [false, invalid("slots", "pooler has 12")],
  [false, invalid("slots", "pool has 120")],
  [false, new AgentmaticError("Internal", "pool has 12", { details: { field: "slots" } })],
])("matching is %s for %s", async (matches, error) => {
  const rejection = () => (matches ? expect(Promise.reject(error)).rejects : expect(Promise.reject(error)).rejects.not);
  await rejection().toMatchObject(matcher);
  await rejection().toThrow(matcher);
});
