import type { ReactNode } from "react";
import { baseVersion, toolFingerprint } from "../../../../src/run/versions/graph-version.ts";
import type { Run, TimelineStep } from "../../api/messages.ts";

const shownHashChars = 8;

/** The version covers a graph's structure. The revisions cover the prompts, models and tools that the run's workers had. */
export function VersionLabel({ run, steps }: { run: Run; steps: readonly TimelineStep[] }): ReactNode {
  const { name = "", version = "" } = run.graph ?? {};
  const base = baseVersion(version);
  const recorded = [...new Set(steps.flatMap(({ attempt }) => attempt?.revision ?? []))];
  // Workers before release 0.4 record none, but the version names their tools.
  const revision = recorded.join(" → ") || toolFingerprint(version)?.slice(0, shownHashChars);
  return (
    <>
      {name}{" "}
      <span className="muted mono" title={`Version ${version}`}>
        {base.startsWith("h-") ? base.slice(0, shownHashChars) : base}
      </span>{" "}
      {revision && (
        <span className="tag mono" title="Revision of the prompts, models and tools">
          rev {revision}
        </span>
      )}
    </>
  );
}
