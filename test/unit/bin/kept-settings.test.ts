import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test, vi } from "vitest";
import { checkKeptSettings } from "../../../bin/init/check-kept-settings.ts";
import { errorWith } from "../../support/error-matchers.ts";
import { createProject } from "../../support/project.ts";

test("init names the privacy settings that an existing .env lacks, and does not pin a project without them", () => {
  using warn = vi.spyOn(console, "warn").mockImplementation(() => {});
  const template = "AGENTMATIC_RESIDENCY=eu\n";
  checkKeptSettings(createProject({ ".env": template }), template, "eu-west-1");
  const folder = createProject({ ".env": `KEY=1\n# ${template}` });
  expect(() => checkKeptSettings(folder, template, "eu-west-1")).toThrow(errorWith("FailedPrecondition"));
  checkKeptSettings(folder, template, undefined);
  expect(warn).toHaveBeenCalledExactlyOnceWith(expect.stringContaining(template.trim()));
});

test("init names a .env that PowerShell saved as UTF-16", () => {
  const template = "AGENTMATIC_REGION=eu-west-1\r\nAGENTMATIC_OUTBOUND_GUARD=pinned\r\n";
  const folder = createProject({});
  writeFileSync(join(folder, ".env"), Buffer.from(`\ufeff${template}`, "utf16le"));
  expect(() => checkKeptSettings(folder, template, "eu-west-1")).toThrow(/\.env is not in UTF-8/);
});

test.each(["AGENTMATIC_REGION=us-east-1", "AGENTMATIC_RESIDENCY=", "AGENTMATIC_OUTBOUND_GUARD=off"])(
  "init does not pin a project whose .env ends with %s",
  (line) => {
    const template = "AGENTMATIC_REGION=eu-west-1\nAGENTMATIC_RESIDENCY=eu\n";
    const folder = createProject({ ".env": template + line });
    expect(() => checkKeptSettings(folder, template, "eu-west-1")).toThrow(line.split("=")[0]);
  },
);
