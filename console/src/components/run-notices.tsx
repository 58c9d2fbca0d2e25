import type { PropsWithChildren, ReactNode } from "react";
import { formatMoment, labelLine, labelRun } from "../../../src/run/api/run-labels.ts";
import { removeLocation } from "../../../src/run/errors/error-location.ts";
import { isHalted, type Run, type RunError, type RunLine, type RunWait } from "../api/messages.ts";
import { formatCount, formatDuration, formatTime, summarizeError, withLocalTimes } from "../format.ts";
import { JsonView } from "./json-view.tsx";
import { IdLink, Tags } from "./labels.tsx";
import { Notice } from "./notice.tsx";
import { Facts } from "./page.tsx";

export function WaitNotice({ waiting }: { waiting: RunWait | undefined }): ReactNode {
  if (!waiting) return null;
  const { line, untilMs, inputJson, blockedBy } = waiting;
  const leftMs = (untilMs ?? 0) - Date.now();
  const holders = blockedBy.map(({ runId, reason }) => (
    <div key={runId}>
      <IdLink page="runs" id={runId} /> {labelHolder(reason)}
    </div>
  ));
  return (
    <Notice tone="info" title={labelWaiting(waiting)}>
      {isDebounced(waiting)
        ? "A newer run with the same key replaces this one, and starts the delay again."
        : withLocalTimes(waiting.message)}
      <Facts
        isPlain
        facts={{
          [line?.kind === "key" ? "Key" : "Limit"]: line && describeLine(line),
          Place: line?.place,
          "Run ahead": line?.runAhead && <IdLink page="runs" id={line.runAhead} />,
          "Held by": holders.length > 0 && holders,
          Until: leftMs > 0 && `${formatTime(untilMs)}, in ${formatDuration(leftMs)}`,
        }}
      />
      {inputJson && inputJson !== "null" && (
        <Facts isPlain facts={{ Input: <JsonView value={JSON.parse(inputJson)} /> }} />
      )}
    </Notice>
  );
}

function isDebounced({ reason, line }: RunWait): boolean {
  return reason === "start" && line?.isDebounced === true;
}

function labelWaiting(waiting: RunWait): string {
  return isDebounced(waiting) && waiting.untilMs !== undefined
    ? `Debounced until ${formatMoment(waiting.untilMs, Date.now())}`
    : labelRun({ status: "", waiting }, Date.now());
}

/** Returns, for example, `"acme" of sync` for a key, and `crm for "acme", 2 at a time` for a limit. */
export function describeLine({ kind, name, value, limit }: Pick<RunLine, "kind" | "name" | "value" | "limit">): string {
  if (kind === "key") return value === undefined ? name : `"${value}" of ${name}`;
  if (kind === "throttle") return `throttle of ${name}, ${limit.toLocaleString()} per period`;
  return `${name}${value === undefined ? "" : ` for "${value}"`}, ${limit.toLocaleString()} at a time`;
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
      {title ? removeLocation(message) : causes.length > 0 ? message : withLocalTimes(message)}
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
        {summarizeError(error)}
      </span>
    );
  if (waiting) {
    const { line, message } = waiting;
    const prefix = line?.place === undefined || waiting.reason === "start" ? `${labelWaiting(waiting)}. ` : "";
    const text = line ? prefix + labelLine(line) : withLocalTimes(message);
    return <span title={text}>{text}</span>;
  }
  return (
    <>
      <Tags values={metadata} />
      {history.length > 0 && formatCount(history.length, "hand-off")}
    </>
  );
}
