import { Code, ConnectError } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { AgentmaticError } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import type {
  ForkRequest,
  ResumeRequest,
  RunsApi,
  RunView,
  SubmitRequest,
  UpdateStateRequest,
} from "../../../../src/run/api/runs-api.ts";
import { connectionLostError, fromConnectError } from "../../../../src/server/rpc/conversion/errors.ts";
import { createFailoverRuns } from "../../../../src/server/rpc/runs/failover-runs-client.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { mentioning } from "../../../support/error-matchers.ts";

/** Creates fake peers that record their calls and are unavailable for the first `outageMs`. */
function fakePeers(count: number, outageMs: number) {
  const ports = virtualPorts();
  const calls: string[] = [];
  const clients = Array.from({ length: count }, (_, index) => {
    const respond = (call: string) => {
      calls.push(`${index} ${call}`);
      const retry = index === 0 ? { retryAfterMs: 1_000 } : {};
      if (ports.clock.monotonicMs() < outageMs)
        throw new AgentmaticError("Unavailable", `${index} has no leader`, retry);
    };
    return {
      submit: async ({ runId = "" }: SubmitRequest) => {
        respond(runId);
        return { runId } as RunView;
      },
      resume: async ({ runId = "" }: ResumeRequest) => respond(runId),
      updateState: async ({ runId = "" }: UpdateStateRequest) => respond(runId),
      fork: async ({ newThreadId = "" }: ForkRequest) => respond(newThreadId),
      workers: async () => respond("workers"),
      deleteSchedule: async (scheduleId: string) => respond(scheduleId),
    };
  });
  return { ports, calls, runs: createFailoverRuns(clients as unknown as RunsApi[], ports) };
}

test("retries a submit through an election with the same run ID on every peer", async () => {
  const { runs, calls, ports } = fakePeers(3, 6_000);
  const { runId } = await ports.settle(runs.submit({ graph: "g" }));
  expect(new Set(calls)).toEqual(new Set([0, 1, 2].map((index) => `${index} ${runId}`)));
});

test("gives up after a long outage with the error of the peer that sent a retry-after hint", async () => {
  const { runs, ports } = fakePeers(3, Number.POSITIVE_INFINITY);
  await expect(ports.settle(runs.submit({ graph: "g" }))).rejects.toMatchObject({
    message: mentioning("0 has no leader"),
    retryAfterMs: 1_000,
  });
  expect(ports.clock.monotonicMs()).toBeGreaterThan(8_000);
  expect(ports.clock.monotonicMs()).toBeLessThan(15_000);
});

test.each([
  ["submit", "runId"],
  ["resume", "runId"],
  ["updateState", "runId"],
  ["fork", "newThreadId"],
] as const)("a failed %s reports the %s that all of its attempts used", async (call, field) => {
  const { runs, calls, ports } = fakePeers(1, Number.POSITIVE_INFINITY);
  const failing: Promise<unknown> = runs[call]({ graph: "g", threadId: "eu::t", values: {} });
  const { details } = (await ports.settle(failing.catch((thrown: unknown) => thrown))) as AgentmaticError;
  expect(details[field]).toMatch(/^eu::/);
  expect(new Set(calls)).toEqual(new Set([`0 ${details[field]}`]));
});

test.each([
  [["Unavailable", "ResourceExhausted"], true],
  [["Unavailable", "InvalidArgument"], false],
  [["ResourceExhausted"], false],
  [["DeadlineExceeded"], true],
] as const)("a submit that fails with %j reports its run as possibly accepted: %s", async (codes, reportsRunId) => {
  const ports = virtualPorts();
  const clients = codes.map((code) => ({ submit: () => Promise.reject(new AgentmaticError(code, "no")) }));
  const failing = createFailoverRuns(clients as unknown as RunsApi[], ports).submit({ graph: "g", runId: "r" });
  const { code, details } = (await ports.settle(failing.catch((thrown: unknown) => thrown))) as AgentmaticError;
  expect([code, details.runId]).toEqual([codes.at(-1), reportsRunId ? "r" : undefined]);
});

test("reports the run ID when the caller's deadline passes between attempts", async () => {
  const { runs, ports } = fakePeers(3, Number.POSITIVE_INFINITY);
  const limit = new AbortController();
  ports.timers.after(3_000, () => limit.abort(new DOMException("late", "TimeoutError")));
  const failing = ports.settle(runs.submit({ graph: "g", runId: "r" }, limit.signal));
  await expect(failing).rejects.toMatchObject({ code: "DeadlineExceeded", details: { runId: "r" } });
});

test("replaces an empty ID once on the client, so that retries share it", async () => {
  const { runs, calls, ports } = fakePeers(1, 1_000);
  await ports.settle(
    Promise.all([runs.submit({ graph: "g", runId: "" }), runs.fork({ threadId: "t", newThreadId: "" })]),
  );
  expect(calls).not.toContain("0 ");
  expect(new Set(calls).size).toBe(2);
});

test("sends a non-idempotent call once, to a peer that responds", async () => {
  const { runs, calls, ports } = fakePeers(3, 6_000);
  await ports.settle(runs.deleteSchedule("daily"));
  expect(calls.filter((call) => call.endsWith("daily"))).toHaveLength(1);
});

test.each([
  { address: "has never answered", hasAnswered: false, minMs: 0, maxMs: 2_000 },
  { address: "has answered before", hasAnswered: true, minMs: 55_000, maxMs: 65_000 },
])("a wait gives up in time on a single address that $address", async ({ hasAnswered, minMs, maxMs }) => {
  const ports = virtualPorts();
  const wait = () => Promise.reject(fromConnectError(new ConnectError("refused", Code.Unavailable)));
  const runs = createFailoverRuns({ get: async () => ({}), wait } as unknown as RunsApi, ports);
  if (hasAnswered) await runs.get("r");
  await expect(ports.settle(runs.wait("r"))).rejects.toMatchObject({ code: "Unavailable" });
  expect(ports.clock.monotonicMs()).toBeGreaterThanOrEqual(minMs);
  expect(ports.clock.monotonicMs()).toBeLessThan(maxMs);
});

test.each([
  { openMs: 60_000, outcome: "finished" },
  { openMs: 0, outcome: "Unavailable" },
])("a wait whose connection breaks 100 times after $openMs ms is $outcome", async ({ openMs, outcome }) => {
  const ports = virtualPorts();
  let breaks = 0;
  const wait = async () => {
    await sleep(ports.timers, openMs);
    if (breaks++ < 100) throw connectionLostError("reset");
    return "finished";
  };
  const result = createFailoverRuns({ wait } as unknown as RunsApi, ports).wait("r");
  expect(await ports.settle(result.catch(({ code }: AgentmaticError) => code))).toBe(outcome);
});
