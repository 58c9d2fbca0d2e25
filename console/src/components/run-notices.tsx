import type { PropsWithChildren, ReactNode } from "react";
import { labelLine, labelRun } from "../../../src/run/api/run-labels.ts";
import { isHalted, type Run, type RunError, type RunWait } from "../api/messages.ts";
import { formatCount } from "../format.ts";
import { IdLink, Tags } from "./labels.tsx";
import { Notice } from "./notice.tsx";

/** The start of a message that says where it was thrown. */
const locationPattern = /^graph ".*?", node ".*?"(, task ".*?")*: /;

export function WaitNotice({ waiting }: { waiting: RunWait | undefined }): ReactNode {
  return (
    waiting && (
      <Notice tone="info" title={labelRun({ status: "", waiting }, Date.now())}>
        {waiting.message}
        {waiting.line && (
          <div>
            {labelLine(waiting.line)}
            {waiting.line.runAhead && (
              <>
                , after <IdLink page="runs" id={waiting.line.runAhead} />
              </>
            )}
          </div>
        )}
        {waiting.inputJson && (
          <div>
            Input: <code>{waiting.inputJson}</code>
          </div>
        )}
        {waiting.blockedBy.map(({ runId, reason }) => (
          <div key={runId}>
            Behind <IdLink page="runs" id={runId} />: {labelHolder(reason)}
          </div>
        ))}
      </Notice>
    )
  );
}

function labelHolder(reason: string): string {
  if (reason === "halted") return "Halted until it is retried or cancelled";
  if (reason === "signal") return "Waiting for a signal";
  return labelRun({ status: reason, waiting: reason === "running" ? undefined : { reason } }, Date.now());
}

/** A `title` names the failing task, and `children` are the actions that the failure allows. */
export function FailureNotice({
  error,
  title,
  children,
}: PropsWithChildren<{ error: RunError | undefined; title?: string | undefined }>): ReactNode {
  if (!error) return null;
  const { code, message, causes } = error;
  const stacks = causes.map(({ name, message, stack }) =>
    stack.includes(message) ? stack : `${name}: ${message}\n${stack}`,
  );
  const isRefusal = isHalted(error);
  const summary = code === "NodeFailed" ? "The run failed" : code;
  return (
    <Notice tone="bad" title={title ?? (isRefusal ? "The deployed code cannot continue this run" : summary)}>
      {title ? message.replace(locationPattern, "") : message}
      {stacks.length > 0 && (
        <details open={!isRefusal}>
          <summary>Stack trace</summary>
          {/* biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard must be able to scroll it. */}
          <pre className="stack-trace" tabIndex={0}>
            {stacks.join("\nCaused by ")}
          </pre>
        </details>
      )}
      {children && <div className="row notice-actions">{children}</div>}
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
