// @isolate replaces the dialer, so that no connection is opened
import { expect, test, vi } from "vitest";
import { inspectSetup } from "../../../../../bin/commands/doctor/inspect-setup.ts";
import { AgentmaticError } from "../../../../../src/errors.ts";

vi.mock("../../../../../adapters/cluster/transport/worker-dialer.ts", () => {
  const refuse = () => {
    throw new AgentmaticError("Unavailable", "connection refused");
  };
  return { createDialer: () => ({ dial: () => ({ link: refuse, describe: refuse, close: async () => undefined }) }) };
});

test.each([
  [{}, "127.0.0.1:9090", true],
  [{ workers: "127.0.0.1:1" }, "127.0.0.1:1", false],
])("with the flags %j, the failure at %s says how to find the app: %s", async (flags, address, namesApp) => {
  const checks = await inspectSetup({ store: "memory:", ...flags });
  const { message } = checks.find(({ status, area }) => status === "failed" && area === "workers")!;
  expect(message).toContain(address);
  expect(message.includes("export it from agentmatic.config.ts")).toBe(namesApp);
});
