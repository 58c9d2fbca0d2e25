import { expect, test } from "vitest";
import { checkOutbound, type ObservedOutbound } from "../../../bin/commands/doctor/outbound-checks.ts";
import { HostRegions } from "../../../src/residency/outbound/host-regions.ts";
import { Zones } from "../../../src/residency/zones.ts";
import { mentioning } from "../../support/error-matchers.ts";

const hosts = new HostRegions("eu.test=fra,us.test=us", "hosts");
const setup: ObservedOutbound = {
  guard: "enforce",
  hosts,
  zones: new Zones(),
  region: "eu-west-1",
  hasRules: true,
  env: {},
};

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
])("with %j, doctor warns about %j", (change, expected) => {
  const warnings = checkOutbound({ ...setup, ...change }).flatMap(({ status, message }) =>
    status === "ok" ? [] : [message],
  );
  expect(warnings).toEqual(expected.map((name) => mentioning(name)));
  expect(warnings.join()).not.toContain("secret");
});
