import { fromBinary, isFieldSet, toBinary } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import type { NewRunOptions } from "../../../../src/run/api/runs-api.ts";
import type { RunSettings } from "../../../../src/run/request/run-settings.ts";
import { RunSettingsSchema, SubmitRequestSchema } from "../../../../src/server/rpc/gen/agentmatic/v1/service_pb.ts";
import { submissionFromWire, submissionToWire } from "../../../../src/server/rpc/runs/submission-conversion.ts";

// `Required` makes the compiler demand each new option here. The test then checks that the proto message carries it.
const budget: Required<NonNullable<RunSettings["budget"]>> = { tokens: 1_000, cost: 0.25 };
const settings: Required<Omit<RunSettings, "parseContextOf" | "scheduledAtMs" | "chatDetails" | "start">> = {
  context: { tenant: "acme", limits: [1, null, { deep: true }] },
  durability: "async",
  maxConcurrency: 3,
  budget,
  interruptBefore: ["send"],
  interruptAfter: ["plan", "write"],
  subgraphs: true,
  chainLimits: { timeoutMs: 1e12, maxSteps: 50, budget },
  keepStoppedText: "root",
  steering: true,
  chat: true,
};
// The client turns `timeout` into `deadlineMs` before this conversion.
const options: Required<Omit<NewRunOptions, "timeout">> = {
  metadata: { owner: "ada" },
  events: ["values", "custom"],
  output: false,
  mergeTokens: true,
  runId: "r",
  version: "2",
  context: { caller: "acme", correlationId: "c", residency: { regions: ["eu"] }, trace: { traceparent: "00-1" } },
  whenBusy: "rollback",
  maxSteps: 7,
  maxAttempts: 2,
  deadlineMs: 5_000,
  key: "k",
  priority: "high",
  settings,
  webhook: "https://example.org/",
};

function roundTrip(given: Partial<NewRunOptions>) {
  const bytes = toBinary(SubmitRequestSchema, submissionToWire({ graph: "g", ...given }));
  return fromBinary(SubmitRequestSchema, bytes);
}

test("round-trips every run option and setting", () => {
  const message = roundTrip(options);
  expect(submissionFromWire(message)).toEqual({ graph: "g", ...options });
  const unset = RunSettingsSchema.fields.filter((field) => !isFieldSet(message.options!.settings!, field));
  expect(unset.map(String)).toEqual([]);
});

test("round-trips empty, zero and partial budgets", () => {
  for (const partial of [{}, { tokens: 0 }, { cost: 0 }, { cost: 1.5 }]) {
    expect(submissionFromWire(roundTrip({ settings: { budget: partial } })).settings).toEqual({ budget: partial });
  }
});

test("rejects a non-JSON value in the run context and names its path", () => {
  for (const [value, typeName] of [
    [new Date(0), "Date"],
    [undefined, "undefined"],
    [Number.NaN, "NaN"],
    [1n, "bigint"],
  ] as const) {
    expect(() => roundTrip({ settings: { context: { given: { at: value } } } })).toThrow(
      expect.objectContaining({
        code: "StateNotSerializable",
        details: { path: "settings.context.given.at" },
        message: expect.stringContaining(typeName),
      }),
    );
  }
});
