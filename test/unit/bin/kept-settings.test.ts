import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { checkKeptSettings } from "../../../bin/init/check-kept-settings.ts";
import { errorWith } from "../../support/error-matchers.ts";
import { createProject } from "../../support/project.ts";

test("init does not pin a project whose existing .env lacks the settings", () => {
  const template = "AGENTMATIC_RESIDENCY=eu\n";
  checkKeptSettings(createProject({ ".env": template }), template);
  const folder = createProject({ ".env": `KEY=1\n# ${template}` });
  expect(() => checkKeptSettings(folder, template)).toThrow(errorWith("FailedPrecondition"));
});

test("init names a .env that PowerShell saved as UTF-16", () => {
  const template = "AGENTMATIC_REGION=eu-west-1\r\nAGENTMATIC_OUTBOUND_GUARD=pinned\r\n";
  const folder = createProject({});
  writeFileSync(join(folder, ".env"), Buffer.from(`\ufeff${template}`, "utf16le"));
  expect(() => checkKeptSettings(folder, template)).toThrow(/\.env is not in UTF-8/);
});

test.each(["AGENTMATIC_REGION=us-east-1", "AGENTMATIC_RESIDENCY=", "AGENTMATIC_OUTBOUND_GUARD=off"])(
  "init does not pin a project whose .env ends with %s",
  (line) => {
    const template = "AGENTMATIC_REGION=eu-west-1\nAGENTMATIC_RESIDENCY=eu\n";
    const folder = createProject({ ".env": template + line });
    expect(() => checkKeptSettings(folder, template)).toThrow(line.split("=")[0]);
  },
);
