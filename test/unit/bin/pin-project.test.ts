import { readFileSync } from "node:fs";
import { parseEnv } from "node:util";
import { expect, test } from "vitest";
import { pinProject } from "../../../bin/init/pin-project.ts";
import { invalidField } from "../../support/error-matchers.ts";

function readTemplates(): Map<string, string> {
  const read = (name: string) => readFileSync(new URL(`../../../templates/common/${name}`, import.meta.url), "utf8");
  return new Map([
    [".env.example", read("_env.example")],
    ["compose.yaml", read("compose.yaml")],
  ]);
}

test.each([
  ["eu-central-1", "eu"],
  ["eu-west-2", "uk"],
])("a new project in %s is pinned to the zone %s", (region, zone) => {
  const files = readTemplates();
  pinProject(files, region);
  expect(parseEnv(files.get(".env")!)).toMatchObject({
    AGENTMATIC_REGION: region,
    AGENTMATIC_RESIDENCY: zone,
    AGENTMATIC_STORE_REGION: region,
  });
  expect([...files.values()].join()).not.toContain("eu-west-1");
});

test.each(["europe", "eu-west-1a", ""])("init rejects the region %j", (region) => {
  expect(() => pinProject(readTemplates(), region)).toThrow(invalidField("--region"));
});
