import { join } from "node:path";
import { afterEach, beforeEach, describe, expect, it, vi } from "vitest";
import { readPrivacySettings } from "../../../../bin/image/privacy-settings.ts";
import { applyProjectEnv, loadEnvFiles } from "../../../../bin/loader/env-files.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { createProject } from "../../../support/project.ts";

const prefixed = (names: string) => names.split(" ").map((name) => `AGENTMATIC_${name}`);
const singleValued = [
  ...prefixed("RESIDENCY ZONES OUTBOUND_GUARD REGION STORE_REGION TRUST_REGION HOST_REGIONS TELEMETRY_REGIONS"),
  ...prefixed("ENCRYPTION_KEYS AUDIT_KEY TOKEN TOKENS TOKEN_FILE"),
];
const replaceable = prefixed("TLS_CERT TLS_CA ETCD_CA OIDC_CLAIMS MEMORY_SCOPE TELEMETRY_REDACT WEBHOOK_HOSTS");
const originalFolder = process.cwd();

beforeEach(() => {
  for (const name of [...singleValued, ...replaceable, "AGENTMATIC_WORKERS"]) vi.stubEnv(name, undefined);
});
afterEach(() => {
  process.chdir(originalFolder);
  loadEnvFiles([], { dotEnv: false });
  vi.unstubAllEnvs().restoreAllMocks();
});

function load(files: Record<string, string>, named: string[] = []): void {
  process.chdir(createProject(files));
  loadEnvFiles(named);
}

function expectRefusal(action: () => unknown, ...mentions: string[]): void {
  expect(action).toThrow(errorWith("InvalidArgument"));
  for (const mention of mentions) expect(action).toThrow(mention);
  expect(action).not.toThrow("hunter");
}

describe.each(singleValued)("%s", (name) => {
  it.each([
    ["hunter2", ""],
    ["hunter2", '" " # off'],
    ["hunter2", "hunter3"],
    ["", "hunter2"],
  ])("cannot be both %j and %j", (first, second) => {
    const [one, other] = [`${name}=${first}\n`, `# later\nexport ${name}=${second}\n`];
    expectRefusal(() => load({ ".env": one + other }), name, ".env, line 1", ".env, line 3");
    expectRefusal(() => load({ ".env": one, "eu/.env": other }, ["eu/.env"]), " .env, line 1", "eu/.env, line 2");
    expectRefusal(() => load({ a: one, b: other }, ["a", "b"]), "a, line 1", "b, line 2");
    expect(process.env[name]).toBeUndefined();
  });
});

it.each(replaceable)("a later file may replace %s, but not turn it off", (name) => {
  expectRefusal(() => load({ ".env": `${name}=hunter2`, a: `${name}=` }, ["a"]), name, "a, line 1", ".env, line 1");
  load({ ".env": `${name}=one`, a: `${name}=two` }, ["a"]);
  expect(process.env[name]).toBe("two");
});

it("accepts one value in any spelling, and lets a later line replace an ordinary setting", () => {
  const text = "AGENTMATIC_RESIDENCY=eu\r\nAGENTMATIC_WORKERS=a:1\r\n# AGENTMATIC_RESIDENCY=us\r\n";
  load({ ".env": text, a: 'export AGENTMATIC_RESIDENCY = "eu" # again\nAGENTMATIC_WORKERS=' }, ["a", ".env", "a"]);
  expect(process.env).toMatchObject({ AGENTMATIC_RESIDENCY: "eu", AGENTMATIC_WORKERS: "" });
});

it("compares all lines of a quoted value", () => {
  const hosts = (zone: string) => `AGENTMATIC_HOST_REGIONS="a.example=eu,\n  b.example=${zone}"\n`;
  expectRefusal(() => load({ ".env": hosts("eu") + hosts("us") }), "line 1", "line 3");
  load({ ".env": hosts("eu"), a: hosts("eu") }, ["a"]);
  expect(process.env.AGENTMATIC_HOST_REGIONS).toContain("b.example=eu");
});

it("compares the env of langgraph.json with the other files", () => {
  const files = { ".env": "AGENTMATIC_RESIDENCY=eu", a: "AGENTMATIC_TOKEN=hunter2", own: "\nAGENTMATIC_RESIDENCY=" };
  load(files, ["a"]);
  expectRefusal(() => applyProjectEnv(join(process.cwd(), "own")), "own, line 2", ".env, line 1");
  expectRefusal(() => applyProjectEnv({ AGENTMATIC_RESIDENCY: "" }), "langgraph.json", ".env, line 1");
  expectRefusal(() => applyProjectEnv({ AGENTMATIC_TOKEN: "hunter3" }), "langgraph.json", "a, line 1");
  applyProjectEnv(join(process.cwd(), ".env"));
  expect(process.env.AGENTMATIC_RESIDENCY).toBe("eu");
});

it("builds no image from files that disagree", () => {
  const folder = createProject({ ".env": "AGENTMATIC_RESIDENCY=eu", own: "AGENTMATIC_RESIDENCY=" });
  expectRefusal(() => readPrivacySettings(folder, [join(folder, ".env"), join(folder, "own")]), "own, line 1");
});

it("lets the real environment replace a file's value, and empty an ordinary setting", () => {
  vi.stubEnv("AGENTMATIC_REGION", "eu-west-3").stubEnv("AGENTMATIC_WORKERS", "").stubEnv("AGENTMATIC_TOKEN", "");
  load({ ".env": "AGENTMATIC_REGION=eu-west-1\nAGENTMATIC_WORKERS=a:1\nAGENTMATIC_TOKEN=" });
  expect(process.env).toMatchObject({ AGENTMATIC_REGION: "eu-west-3", AGENTMATIC_WORKERS: "" });
});

it.each([...singleValued, ...replaceable])("an empty variable of the real environment cannot turn off %s", (name) => {
  vi.stubEnv(name, "");
  expectRefusal(() => load({ ".env": `\n${name}=hunter2` }), name, ".env, line 2", "environment");
  expectRefusal(() => load({ a: `${name}=hunter2` }, ["a"]), name, "a, line 1");
  load({});
  expectRefusal(() => applyProjectEnv({ [name]: "hunter2" }), name, "langgraph.json");
});
