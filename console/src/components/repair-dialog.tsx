/** The dialog that retries, restarts or cancels one run or many, after a preview. */
import { useQuery } from "@tanstack/react-query";
import { type ReactNode, useId, useState } from "react";
import { findAllRuns, maxSelectedRuns, type Progress, type RunSearch } from "../api/bulk-actions.ts";
import type { Run } from "../api/messages.ts";
import { postOutcome } from "../api/outcomes.ts";
import { applyRepair, planRepair, type RepairAction, type RepairPlan } from "../api/repair-plan.ts";
import { formatCount, sumOf } from "../format.ts";
import { Dialog } from "./action-dialog.tsx";
import { IdLink } from "./labels.tsx";
import { ErrorNotice, Notice } from "./notice.tsx";
import { SiblingChoice } from "./retry-preview.tsx";

/** The runs themselves, or a search for them with a line that describes it. */
export type RepairSubject = { readonly runs: readonly Run[] } | { readonly search: RunSearch; readonly label: string };

export const repairWords = {
  retry: { verb: "Retry", past: "Retried", text: "A retry continues from the failure, and keeps the work before it." },
  restart: {
    verb: "Restart",
    past: "Restarted",
    text: "A restart begins again with the original input and new idempotency keys, so finished steps run a second time.",
  },
  cancel: {
    verb: "Cancel",
    past: "Cancelled",
    text: "The current step is aborted, and open questions are closed. Checkpoints are kept, so you can retry later.",
  },
} as const;

const maxListedRuns = 3;

interface Props {
  readonly action: RepairAction;
  readonly subject: RepairSubject;
  readonly onDone?: (() => void) | undefined;
}

export function RepairDialog({ action, subject, onDone }: Props): ReactNode {
  const [afterCleanup, setAfterCleanup] = useState(false);
  const [siblings, setSiblings] = useState("");
  const [previewed, setPreviewed] = useState({ done: 0, total: 0 });
  // The plan is never refreshed, so that what the user confirms, or confirms again after a lost response, is what they have read.
  const query = useQuery({
    queryKey: ["repair-plan", useId(), afterCleanup, siblings],
    queryFn: async ({ signal }) => {
      const progress = { signal, report: (done: number, total = 0) => setPreviewed({ done, total }) };
      const runs = "runs" in subject ? subject.runs : await findAllRuns(subject.search, progress);
      return { ...(await planRepair(runs, { action, afterCleanup, siblings }, progress)), found: runs.length };
    },
    staleTime: "static",
    gcTime: 0,
    structuralSharing: false,
  });
  const plan = query.data;
  const { verb, past, text } = repairWords[action];
  const label = plan ? `${verb} ${formatCount(plan.count, "run")}` : verb;
  const isSkipped = (reason: string) => plan?.skipped.some((group) => group.reason === reason);
  const apply = async (_fields: unknown, progress: Progress) => {
    const { count, found } = plan!;
    const post = (tone: "info" | "warn", title: string, text: string) => postOutcome({ id: label, tone, title, text });
    await applyRepair(plan!, progress).catch((error: unknown) => {
      if (error === progress.signal.reason)
        post("warn", `Stopped: ${label}`, "Some of the runs have not been reached. Repeat the action for the rest.");
      throw error;
    });
    if (found > 1)
      post(
        "info",
        `${past} ${formatCount(count, "run")}`,
        found > count ? `Left out ${formatCount(found - count, "run")}.` : "",
      );
    onDone?.();
  };
  return (
    <Dialog
      title={`${label}?`}
      confirm={label}
      tone={action === "cancel" || plan?.discardsWork ? "danger" : "primary"}
      disabled={!plan?.count}
      action={apply}
    >
      {"label" in subject && <p className="mono two-lines verbatim">{subject.label}</p>}
      <p>{text}</p>
      <ErrorNotice error={query.error} />
      {query.isPending && (
        <p className="muted" role="status">
          {previewed.total > 0
            ? `Previewing ${previewed.done.toLocaleString()} of ${formatCount(previewed.total, "run")}…`
            : "Preparing the preview…"}
        </p>
      )}
      {plan && <PlanView plan={plan} />}
      {plan?.found === maxSelectedRuns && (
        <Notice tone="warn" title={`Only the newest ${formatCount(maxSelectedRuns, "run")} are included`}>
          Repeat the action for the rest.
        </Notice>
      )}
      {(afterCleanup || isSkipped("cleaned-up")) && (
        <label className="row">
          <input type="checkbox" name="afterCleanup" onChange={({ target }) => setAfterCleanup(target.checked)} />
          Continue even if the cleanup handler has run
        </label>
      )}
      {(siblings || isSkipped("needs-siblings")) && <SiblingChoice onChange={setSiblings} />}
    </Dialog>
  );
}

function PlanView({ plan: { effects, skipped } }: { plan: RepairPlan }): ReactNode {
  return (
    <>
      {effects.length > 0 && (
        <section className="repair-plan">
          <h3>What will happen</h3>
          {effects.map(({ text, count }) => (
            <div key={text}>
              <strong>{formatCount(count, "run")}</strong>
              <span>{text}</span>
            </div>
          ))}
        </section>
      )}
      {skipped.length > 0 && (
        <section className="repair-plan">
          <h3>
            Left out:{" "}
            {formatCount(
              sumOf(skipped, ({ runIds }) => runIds.length),
              "run",
            )}
          </h3>
          {skipped.map(({ reason, message, runIds }) => (
            <div key={reason}>
              <strong>{formatCount(runIds.length, "run")}</strong>
              <span>
                {message}
                <span className="row">
                  {runIds.slice(0, maxListedRuns).map((runId) => (
                    <IdLink key={runId} page="runs" id={runId} />
                  ))}
                  {runIds.length > maxListedRuns && "…"}
                </span>
              </span>
            </div>
          ))}
        </section>
      )}
    </>
  );
}
