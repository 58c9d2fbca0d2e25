/** The dialog that retries, restarts or cancels one run or many, after a preview. */

import { Code, ConnectError } from "@connectrpc/connect";
import { useQuery } from "@tanstack/react-query";
import { type ReactNode, useId, useState } from "react";
import type { RepairOutcome, RepairPlanOptions } from "../../../../src/run/api/repair/repair-planner.ts";
import {
  type CountedText,
  countOutcomes,
  type RepairSummary,
  summarizeRepairs,
} from "../../../../src/run/api/repair/summarize-repairs.ts";
import {
  maxSelectedRuns,
  type Progress,
  type RunSearch,
  type RunSelection,
  selectAllRuns,
} from "../../api/bulk-actions.ts";
import { postOutcome } from "../../api/outcomes.ts";
import { applyRepair, type ConsolePlan, planRepair, type RepairAction } from "../../api/repair-plan.ts";
import { formatCount, sumOf, withLocalTimes } from "../../format.ts";
import { IdLink } from "../labels.tsx";
import { ErrorNotice, Notice } from "../notice.tsx";
import { Dialog } from "./action-dialog.tsx";
import { SiblingChoice } from "./retry-preview.tsx";

/** The runs themselves, or a search for them with a line that describes it. */
export type RepairSubject = RunSelection | { readonly search: RunSearch; readonly label: string };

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
  const [choices, setChoices] = useState<Omit<RepairPlanOptions, "action">>({});
  const [previewed, setPreviewed] = useState({ done: 0, total: 0 });
  // The plan is never refreshed, so that what the user confirms, or confirms again after a lost response, is what they have read.
  const query = useQuery({
    queryKey: ["repair-plan", useId(), choices],
    queryFn: async ({ signal }) => {
      const progress = { signal, report: (done: number, total = 0) => setPreviewed({ done, total }) };
      const selection = "runs" in subject ? subject : await selectAllRuns(subject.search, progress);
      const plan = await planRepair(selection, { action, ...choices }, progress);
      return { plan, summary: summarizeRepairs(plan.runs), found: selection.runs.length };
    },
    staleTime: "static",
    gcTime: 0,
    structuralSharing: false,
  });
  const { plan, summary, found } = query.data ?? {};
  const { verb, text } = repairWords[action];
  // The selected runs may all have ended since, and passed their work on.
  const hasOnlySuccessors = summary?.count === 0 && plan?.successors !== undefined;
  const label = summary
    ? `${verb} ${hasOnlySuccessors ? "their successors" : formatCount(summary.count, "run")}`
    : verb;
  const isSkipped = (reason: string) => summary?.skipped.some((group) => group.reason === reason);
  const apply = async (_fields: unknown, progress: Progress) => {
    const outcomes = await applyRepair(plan!, progress).catch((error: unknown) => {
      const text = "Some of the runs have not been reached. Repeat the action for the rest.";
      if (error === progress.signal.reason) postOutcome({ id: label, tone: "warn", title: `Stopped: ${label}`, text });
      throw error;
    });
    reportOutcomes(label, plan!, outcomes);
    onDone?.();
  };
  const offer = (name: "afterCleanup" | "repeatUnknown" | "parents", isRelevant: boolean | undefined, text: string) =>
    (choices[name] !== undefined || isRelevant) && (
      <label className="row">
        <input
          type="checkbox"
          name={name}
          onChange={({ target }) => setChoices({ ...choices, [name]: target.checked })}
        />
        {text}
      </label>
    );
  return (
    <Dialog
      title={`${label}?`}
      confirm={label}
      tone={
        action === "cancel" || plan?.runs.some(({ discardsWork }) => discardsWork) || choices.repeatUnknown
          ? "danger"
          : "primary"
      }
      disabled={!summary?.count && !hasOnlySuccessors}
      action={apply}
    >
      {"label" in subject && <p className="mono two-lines verbatim">{subject.label}</p>}
      <p>{text}</p>
      {plan?.successors && <p>The runs that they submit to carry on their work are cancelled too.</p>}
      <ErrorNotice error={query.error} />
      {query.isPending && (
        <p className="muted" role="status">
          {previewed.total > 0
            ? `Previewing ${previewed.done.toLocaleString()} of ${formatCount(previewed.total, "run")}…`
            : "Preparing the preview…"}
        </p>
      )}
      {summary && <PlanView summary={summary} />}
      {found === maxSelectedRuns && (
        <Notice tone="warn" title={`Only the newest ${formatCount(maxSelectedRuns, "run")} are included`}>
          Repeat the action for the rest.
        </Notice>
      )}
      {offer("afterCleanup", isSkipped("cleaned-up"), "Continue even if the cleanup handler has run")}
      {offer("repeatUnknown", isSkipped("outcome-unknown"), "Start tasks with one attempt a second time")}
      {offer(
        "parents",
        action === "retry" && plan?.runs.some(({ leavesParentFailed }) => leavesParentFailed),
        "Retry the failed parents instead, which continues their children",
      )}
      {(choices.siblings || isSkipped("needs-siblings")) && (
        <SiblingChoice onChange={(siblings) => setChoices({ ...choices, siblings: siblings as "keep" | "rerun" })} />
      )}
    </Dialog>
  );
}

/** Posts what the repair did. Throws if a run was refused, so that the dialog stays open for another try. */
function reportOutcomes(id: string, { options, runs }: ConsolePlan, outcomes: readonly RepairOutcome[]): void {
  const { past } = repairWords[options.action];
  const { applied, repeated, outdated, refused } = countOutcomes(outcomes);
  const refusals = outcomes.flatMap(({ runId, error }) => (error ? [{ runId, ...error }] : []));
  if (runs.length === 1 && refusals[0]) throw new ConnectError(refusals[0].message, Code.FailedPrecondition);
  const title = `${past} ${formatCount(applied, "run")}`;
  const others = [
    [repeated, `had already been ${past.toLowerCase()}, by an earlier request or by someone else`],
    [outdated, "had ended or changed since the preview"],
    [refused, "could not be repaired"],
  ] as const;
  const notes = others.flatMap(([count, text]) => (count > 0 ? [`${formatCount(count, "run")} ${text}.`] : []));
  const leftOut =
    runs.length > outcomes.length ? [`Left out ${formatCount(runs.length - outcomes.length, "run")}.`] : [];
  if (runs.length > 1 || notes.length > 0)
    postOutcome({ id, tone: notes.length > 0 ? "warn" : "info", title, text: [...notes, ...leftOut].join(" ") });
  if (refused === 0) return;
  const lines = refusals.slice(0, maxListedRuns).map(({ runId, message }) => `${runId}: ${message}`);
  throw new Error([`${refused} of ${outcomes.length} failed.`, ...lines].join("\n"));
}

function CountedTexts({ title, texts }: { title: string; texts: readonly CountedText[] }): ReactNode {
  return (
    texts.length > 0 && (
      <section className="repair-plan">
        <h3>{title}</h3>
        {texts.map(({ text, count }) => (
          <div key={text}>
            <strong>{formatCount(count, "run")}</strong>
            <span>{text}</span>
          </div>
        ))}
      </section>
    )
  );
}

function PlanView({ summary: { effects, messages, skipped } }: { summary: RepairSummary }): ReactNode {
  return (
    <>
      <CountedTexts title="The errors differ" texts={messages} />
      <CountedTexts title="What will happen" texts={effects} />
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
                {withLocalTimes(message)}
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
