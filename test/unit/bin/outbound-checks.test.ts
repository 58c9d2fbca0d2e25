import { expect, test } from "vitest";
import { checkOutbound, type ObservedOutbound } from "../../../bin/commands/doctor/outbound-checks.ts";
import type { ReachedWorker } from "../../../bin/commands/doctor/setup-checks.ts";
import { HostRegions } from "../../../src/run/residency/outbound/host-regions.ts";
import { Zones } from "../../../src/run/residency/zones.ts";
import { mentioning } from "../../support/error-matchers.ts";

const hosts = new HostRegions("eu.test=fra,us.test=us", "hosts");
const setup: ObservedOutbound = {
  guard: "enforce",
  hosts,
  zones: new Zones(),
  region: "eu-west-1",
  hasRules: true,
  env: {},
  workers: [],
  runtime: "node",
};

function workerOn(runtime: string, outboundGuard?: string): ReachedWorker {
  return { address: `${runtime.split(" ")[0]}-worker`, info: { runtime, outboundGuard } as ReachedWorker["info"] };
}

test("doctor names what the guard of each worker does not see", () => {
  const workers = [workerOn("node 24.1.0", "pinned"), workerOn("bun 1.4.5", "enforce")];
  const [node, bun] = checkOutbound({ ...setup, workers }).filter(({ status }) => status === "warning");
  expect(node?.message).toEqual(mentioning("node-worker", "child processes"));
  expect(node?.message).not.toMatch(/Bun|background/);
  expect(bun?.message).toEqual(mentioning("bun-worker", "child processes", "Bun.fetch", "background senders"));
});

test("doctor says whether runs execute in a shared or a pinned process", () => {
  expect(checkOutbound(setup).map(({ message }) => message)).toEqual([
    mentioning("a shared process"),
    mentioning("busy pool", "pinned worker"),
  ]);
  expect(checkOutbound({ ...setup, workers: [workerOn("node 24.1.0", "pinned")] })[0]?.message).toEqual(
    mentioning("a pinned process"),
  );
});

test.each<[Partial<ObservedOutbound>, string[]]>([
  [{ env: { LANGSMITH_TRACING: "false" } }, []],
  [{ env: { LANGSMITH_TRACING: "true" } }, ["LANGSMITH_TRACING"]],
  [{ env: { LANGSMITH_TRACING: "true", LANGSMITH_ENDPOINT: "https://eu.test" } }, []],
  [{ env: { LANGSMITH_TRACING: "true" }, region: "", hasRules: false }, []],
  [
    { env: { OTEL_EXPORTER_OTLP_ENDPOINT: "https://us.test", SENTRY_DSN: "https://secret@other.test/1" } },
    ["us.test", "other.test"],
  ],
  [{ guard: "off" }, ["AGENTMATIC_OUTBOUND_GUARD"]],
  [{ hosts: new HostRegions("a.test=europe", "hosts") }, ["europe"]],
  [{ hosts: new HostRegions("api.mistral.ai=eu,eu.api.openai.com=eu", "hosts") }, ["api.eu.mistral.ai"]],
  [{ hosts: new HostRegions("shop.openai.azure.com=swedencentral", "hosts") }, ["Global"]],
  [{ guard: "pinned", env: { LANGSMITH_TRACING: "true" } }, ["refuses"]],
  [{ workers: [workerOn("node 24.1.0", "pinned"), workerOn("bun 1.4.5")] }, ["bun-worker"]],
])("with %j, doctor warns about %j", (change, expected) => {
  const warnings = checkOutbound({ ...setup, ...change }).flatMap(({ status, message }) =>
    status === "ok" || message.includes("does not see") ? [] : [message],
  );
  expect(warnings).toEqual(expected.map((name) => mentioning(name)));
  expect(warnings.join()).not.toContain("secret");
});

test("doctor lists each approved transfer with its region", () => {
  const checks = checkOutbound({ ...setup, hosts: new HostRegions("eu.test=eu,pay.test=us:transfer", "hosts") });
  expect(checks.filter(({ message }) => message.includes("transfer"))).toMatchObject([
    { status: "ok", message: mentioning("pay.test", " us") },
  ]);
});
