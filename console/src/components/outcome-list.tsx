import type { ReactNode } from "react";
import { dismissOutcome, useOutcomes } from "../api/outcomes.ts";
import { href } from "../router.ts";
import { Notice } from "./notice.tsx";

/** Floats above the page, so that a new outcome moves no button. */
export function OutcomeList(): ReactNode {
  return (
    <div className="stack outcomes">
      {useOutcomes().map(({ id, runId, tone, title, text }) => (
        <Notice key={id} tone={tone} title={title}>
          {text}
          <div className="row notice-actions">
            <button type="button" onClick={() => dismissOutcome(id)}>
              Dismiss
            </button>
            {runId && <a href={href("runs", { id: runId })}>Open the run</a>}
          </div>
        </Notice>
      ))}
    </div>
  );
}
