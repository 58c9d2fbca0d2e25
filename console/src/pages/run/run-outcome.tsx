/** The top of a run's page: what the run needs now, or how it has ended. */

import type { JsonValue } from "@bufbuild/protobuf";
import { keepPreviousData, useQuery } from "@tanstack/react-query";
import type { ReactNode } from "react";
import { describeUnhandledSignals } from "../../../../src/run/api/describe-unhandled-signals.ts";
import { chatMessagesOf } from "../../api/chat-messages.ts";
import { client } from "../../api/client.ts";
import {
  fromValue,
  isObject,
  isUnfinished,
  type Run,
  type RunError,
  RunStatus,
  revisionOf,
  toMs,
} from "../../api/messages.ts";
import { refreshMs, useThreadState } from "../../api/queries.ts";
import { Chat } from "../../components/chat.tsx";
import { JsonView } from "../../components/json-view.tsx";
import { IdLink } from "../../components/labels.tsx";
import { Notice } from "../../components/notice.tsx";
import { Card } from "../../components/page.tsx";
import { PendingInput } from "../../components/pending-input.tsx";
import { QueryView } from "../../components/query-view.tsx";
import { FailureNotice, WaitNotice } from "../../components/run-notices.tsx";
import { omitAgentInternals } from "./agent-internals.ts";
import { RetryFromDialog } from "./retry-from-dialog.tsx";
import { readTurnText } from "./turn-records.ts";

/** How many of the last failed tasks are compared with the run's error. */
const maxFailedTasks = 20;

export function RunOutcome({ run }: { run: Run }): ReactNode {
  return (
    <>
      {run.unhandledSignals.length > 0 && (
        <Notice tone="warn" title="Unhandled signals">
          {describeUnhandledSignals(run.unhandledSignals)}
        </Notice>
      )}
      <Result run={run} />
    </>
  );
}

function Result({ run }: { run: Run }): ReactNode {
  if (run.status === RunStatus.SUCCEEDED) return <Output runId={run.runId} />;
  const isWaiting = run.status === RunStatus.INTERRUPTED;
  return (
    <>
      {(isWaiting || isUnfinished(run)) && <OpenWaits run={run} isWaiting={isWaiting} />}
      {run.error && run.error.reason !== "replaced" && <Failure run={run} error={run.error} />}
      {run.status === RunStatus.CANCELLED && <LastTaskError run={run} />}
      {run.superseded === "replaced" && <Replaced run={run} />}
      {!isWaiting && <WaitNotice waiting={run.waiting} />}
    </>
  );
}

function Output({ runId }: { runId: string }): ReactNode {
  const query = useQuery({
    queryKey: ["output", runId],
    queryFn: async ({ signal }) => {
      const { result } = await client.wait({ runId }, { signal });
      return omitAgentInternals(fromValue(result?.output, result?.outputJson ?? ""));
    },
    staleTime: Infinity,
    structuralSharing: false,
  });
  return (
    <Card title="Output">
      <QueryView query={query}>
        {(output) => (
          // biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard must be able to scroll it.
          <div className="padded run-output" tabIndex={0}>
            <OutputValue output={output} />
          </div>
        )}
      </QueryView>
    </Card>
  );
}

/** An agent's output is its whole conversation, of which only the answer is new. */
function OutputValue({ output }: { output: JsonValue }): ReactNode {
  if (output === null) return <span className="muted">The run returned nothing.</span>;
  const text = readTurnText(output);
  if (text) return <Chat messages={[{ key: "", role: "assistant", text, parts: [] }]} />;
  const answer = chatMessagesOf(output).at(-1);
  if (!isObject(output) || answer?.role !== "assistant") return <JsonView value={output} />;
  const { messages: _messages, ...rest } = output;
  return (
    <>
      <Chat messages={[answer]} />
      {Object.keys(rest).length > 0 && <JsonView value={rest} />}
    </>
  );
}

function Failure({ run, error }: { run: Run; error: RunError }): ReactNode {
  const { runId } = run;
  const { data: task } = useQuery({
    queryKey: ["failing-task", runId, revisionOf(run)],
    queryFn: async ({ signal }) => {
      const request = { runId, latest: true, search: "failed", limit: maxFailedTasks };
      const { tasks } = await client.listTasks(request, { signal });
      // A task whose error the function has caught is not why the run failed.
      const isCause = (text = "") => error.causes.some(({ name, message }) => `${name}: ${message}`.startsWith(text));
      return tasks.findLast((task) => task.status === "failed" && !task.discarded && isCause(task.error)) ?? null;
    },
    enabled: error.causes.length > 0,
    staleTime: Infinity,
  });
  const title = task ? `The task ${task.name}${task.id ? ` (${task.id})` : ""} failed` : undefined;
  return (
    <FailureNotice error={error} title={title}>
      {task?.from && (
        <>
          <RetryFromDialog run={run} from={task.from} tone="primary" />
          <span className="muted">If an earlier task stored a bad result, open that task in the timeline.</span>
        </>
      )}
    </FailureNotice>
  );
}

/** Shows the error of a task that was waiting to retry. A cancellation replaces the run's error, but was often prompted by this one. */
function LastTaskError({ run }: { run: Run }): ReactNode {
  const { runId } = run;
  const { data: task } = useQuery({
    queryKey: ["stopped-task", runId, revisionOf(run)],
    queryFn: async ({ signal }) => {
      const request = { runId, latest: true, search: "stopped", limit: maxFailedTasks };
      const { tasks } = await client.listTasks(request, { signal });
      return tasks.findLast(({ status, error, discarded }) => status === "stopped" && error && !discarded) ?? null;
    },
    staleTime: Infinity,
  });
  return (
    task && (
      <Notice tone="warn" title={`The task ${task.name} was waiting to retry after attempt ${task.attempts}`}>
        {task.error}
      </Notice>
    )
  );
}

/** Keeps its forms, hidden, while the run executes between two pauses. */
function OpenWaits({ run, isWaiting }: { run: Run; isWaiting: boolean }): ReactNode {
  const { runId, threadId } = run;
  const { data: thread, isPlaceholderData } = useQuery({
    queryKey: ["thread", threadId, runId, revisionOf(run)],
    queryFn: async () => (await client.getThread({ threadId })).thread!,
    refetchInterval: refreshMs,
    enabled: isWaiting,
    placeholderData: keepPreviousData,
  });
  const query = useThreadState(
    { threadId },
    `${runId} ${revisionOf(run)} ${toMs(thread?.updatedAt)} ${thread?.status}`,
    isWaiting && thread !== undefined && !isPlaceholderData,
  );
  if (!thread || !(isWaiting || query.data)) return null;
  const shown = { ...thread, lastRunId: runId, ...(!isWaiting && { status: "busy" }) };
  return (
    <QueryView query={query}>
      {(state) => <PendingInput thread={shown} state={state} isOutdated={query.isPlaceholderData} isOnRunPage />}
    </QueryView>
  );
}

function Replaced({ run: { replacedBy } }: { run: Run }): ReactNode {
  return (
    <Notice tone="info" title="Replaced">
      {replacedBy ? (
        <>
          The run <IdLink page="runs" id={replacedBy} /> has taken its place, so this one needs no answer or retry.
        </>
      ) : (
        "Newer input or an edit has gone to its thread or key, so the run needs no answer or retry."
      )}
    </Notice>
  );
}
