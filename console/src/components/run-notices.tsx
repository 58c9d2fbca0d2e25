import type { ReactNode } from "react";
import type { Run, RunError, RunWait } from "../api/messages.ts";
import { formatCount } from "../format.ts";
import { Tags } from "./labels.tsx";
import { Notice } from "./notice.tsx";

export function WaitNotice({ waiting }: { waiting: RunWait | undefined }): ReactNode {
  return (
    waiting && (
      <Notice tone="info" title={`Waiting: ${waiting.reason}`}>
        {waiting.message}
      </Notice>
    )
  );
}

export function FailureNotice({ error }: { error: RunError | undefined }): ReactNode {
  if (!error) return null;
  const stacks = error.causes.map(({ name, message, stack }) =>
    stack.includes(message) ? stack : `${name}: ${message}\n${stack}`,
  );
  return (
    <Notice tone="bad" title={error.code}>
      {error.message}
      {stacks.length > 0 && (
        <details>
          <summary>Stack trace</summary>
          <pre>{stacks.join("\nCaused by ")}</pre>
        </details>
      )}
    </Notice>
  );
}

/** One line on why a run failed or waits, or else its metadata. */
export function RunDetails({ run: { error, waiting, history, metadata } }: { run: Run }): ReactNode {
  if (error)
    return (
      <span className="error-text" title={error.message}>
        {error.causes[0]?.message || error.message}
      </span>
    );
  if (waiting) return <span title={waiting.message}>{waiting.message}</span>;
  return (
    <>
      <Tags values={metadata} />
      {history.length > 0 && formatCount(history.length, "hand-off")}
    </>
  );
}
