import { expect, test } from "vitest";
import { logNames } from "../../../../src/run/run-record.ts";

test("omits a caller-supplied correlation ID from the logs of a run with a residency rule", () => {
  const trace = { traceparent: "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01" };
  const traceId = "0af7651916cd43dd8448eb211c80319c";
  const spec = { runId: "r", correlationId: "4111-1111", trace };
  const residency = { regions: ["eu"] };
  expect(logNames(spec)).toEqual({ runId: "r", correlationId: "4111-1111", traceId });
  expect(logNames({ ...spec, residency })).toEqual({ runId: "r", correlationId: undefined, traceId });
  expect(logNames({ ...spec, correlationId: "r", residency }).correlationId).toBe("r");
});
