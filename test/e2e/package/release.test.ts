import { expect, it } from "vitest";
import { findReleaseProblems } from "../../../scripts/release.ts";
import { runStages } from "../../../scripts/stages.ts";

const npm = { version: "1.2.3", repository: { url: "git+https://example.org/agentmatic.git" } };
const changelog = "# Changelog\n\n## 1.2.3 (2027-01-02)\n\nNews.\n";

it("accepts a release whose manifests and changelog agree", () => {
  expect(findReleaseProblems(npm, { version: "1.2.3" }, changelog, true)).toEqual([]);
});

it.each<[string, Parameters<typeof findReleaseProblems>, string]>([
  ["a different JSR version", [npm, { version: "1.2.4" }, changelog, true], "1.2.4"],
  ["a changelog without the version", [npm, { version: "1.2.3" }, "## Unreleased\n", true], "CHANGELOG.md"],
  [
    "a changelog version that only shares a prefix",
    [npm, { version: "1.2.3" }, "## 1.2.30 (2027-01-02)\n", true],
    "CHANGELOG.md",
  ],
  ["a missing repository", [{ version: "1.2.3" }, { version: "1.2.3" }, changelog, true], "repository.url"],
])("reports %s", (_, texts, problem) => {
  expect(findReleaseProblems(...texts)).toEqual([expect.stringContaining(problem)]);
});

it("counts a stage that could not run as skipped", async () => {
  const work = async () => ({ ok: false, skipped: true, output: "the registry is unreachable" });
  expect(await runStages([{ name: "an audit", work }])).toEqual({ passed: 0, failed: 0, skipped: 1, failures: [] });
});
