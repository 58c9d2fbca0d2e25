import type { JsonValue } from "@bufbuild/protobuf";
import { type ReactNode, useRef, useState } from "react";
import { chatMessagesOf } from "../../api/chat-messages.ts";
import { client } from "../../api/client.ts";
import { type GraphDescription, type Run, revisionOf, runStatusName, toValue } from "../../api/messages.ts";
import { useGraphs, useLongAction, usePermissions, useRun, useThreadState } from "../../api/queries.ts";
import type { AnswerRequest } from "../../api/send-answer.ts";
import { randomId, sendOnce } from "../../api/send-once.ts";
import { Chat } from "../../components/chat.tsx";
import { ContextFields, toRunOptions } from "../../components/context-fields.tsx";
import { SignalDialog } from "../../components/dialogs/signal-dialog.tsx";
import { readFields } from "../../components/form.tsx";
import { GraphView } from "../../components/graph-view.tsx";
import { InterruptCards } from "../../components/interrupt-card.tsx";
import { JsonView } from "../../components/json-view.tsx";
import { IdLink, StatusBadge } from "../../components/labels.tsx";
import { ActionError, ErrorNotice } from "../../components/notice.tsx";
import { Card, Page } from "../../components/page.tsx";
import { Empty, QueryView } from "../../components/query-view.tsx";
import { FailureNotice, WaitNotice } from "../../components/run-notices.tsx";
import { useFirst } from "../../components/use-first.ts";
import { navigate, setParams, useRoute } from "../../router.ts";
import { InputForms } from "./input-forms.tsx";
import { type StreamedRun, streamOptions, useStreamedRun } from "./use-streamed-run.ts";

export function PlaygroundPage(): ReactNode {
  const { params } = useRoute();
  const query = useGraphs();
  const graphs = query.data?.filter(({ current }) => current) ?? [];
  const firstName = useFirst(graphs[0]?.name);
  const graph = graphs.find(({ name }) => name === (params.graph ?? firstName)) ?? graphs[0];
  const actions = graph && (
    <>
      <select
        aria-label="Graph"
        value={graph.name}
        onChange={({ target }) => navigate("playground", { graph: target.value })}
      >
        {graphs.map(({ name }) => (
          <option key={name}>{name}</option>
        ))}
      </select>
      <button type="button" disabled={!params.run} onClick={() => setParams({ run: "" })}>
        New thread
      </button>
    </>
  );
  return (
    <Page title="Playground" note="Starts real runs on this cluster" actions={actions}>
      <QueryView query={query}>
        {() =>
          graph ? (
            <Session key={graph.name} graph={graph} runId={params.run} />
          ) : (
            <Empty title="No graphs">Graphs appear once a worker with a shared store has started.</Empty>
          )
        }
      </QueryView>
    </Page>
  );
}

/** Reads the questions from the thread's state, because a run's result does not have their schemas. */
function Questions({
  run,
  readOptions,
}: {
  run: Run;
  readOptions: () => NonNullable<AnswerRequest["options"]>;
}): ReactNode {
  const readRequest = () => ({ threadId: run.threadId, runId: run.runId, options: readOptions() });
  const follow = ({ runId, after }: Run) => setParams({ run: runId, after });
  const query = useThreadState({ threadId: run.threadId }, `${run.runId} ${revisionOf(run)}`);
  return (
    <QueryView query={query}>
      {({ interrupts }) => (
        <InterruptCards
          interrupts={interrupts}
          readRequest={readRequest}
          onAnswered={follow}
          isOutdated={query.isPlaceholderData}
        />
      )}
    </QueryView>
  );
}

function Session({ graph, runId }: { graph: GraphDescription; runId: string | undefined }): ReactNode {
  const streamed = useStreamedRun(runId, useRoute().params.after);
  const polled = useRun(runId ?? "").data;
  const run = streamed.result?.run ?? polled;
  const contextForm = useRef<HTMLFormElement>(null);
  const readRequest = () => ({
    graph: graph.name,
    threadId: run?.threadId,
    options: { ...streamOptions, ...toRunOptions(readFields(contextForm.current)) },
  });
  const submit = useLongAction(`Start a run of ${graph.name}`, async (readInput: () => JsonValue) => {
    const [request, input] = [readRequest(), readInput()];
    const started = await sendOnce({
      identity: ["submit", request, input],
      title: `Start a run of ${graph.name}`,
      prepare: () => randomId(request.threadId),
      send: (id) => client.submit({ ...request, options: { ...request.options, runId: id }, input: toValue(input) }),
    });
    setParams({ graph: graph.name, after: undefined, run: started.run?.runId });
  });
  const { mayWrite } = usePermissions();
  return (
    <div className="split">
      <GraphCard graph={graph} />
      <div className="stack">
        <Card
          title="Output"
          note={run && <StatusBadge status={runStatusName(run)} />}
          actions={
            runId && (
              <>
                <IdLink page="runs" id={runId} />
                <SignalDialog threadId={run?.threadId ?? ""} runId={run?.runId ?? ""} />
              </>
            )
          }
        >
          <Output {...streamed} />
        </Card>
        <FailureNotice error={run?.error} />
        <WaitNotice
          waiting={polled?.status === run?.status && polled?.waiting?.reason !== "answer" ? polled?.waiting : undefined}
        />
        <ActionError error={submit.error} />
        <ErrorNotice error={streamed.error} />
        {run && streamed.result?.interrupts.length ? (
          <Questions run={run} readOptions={() => readRequest().options} />
        ) : null}
        <InputForms
          inputs={graph.inputs}
          isBusy={!mayWrite || submit.isPending || (runId !== undefined && !streamed.result)}
          onSubmit={submit.mutate}
        />
        <details className="card">
          <summary>Context, user and residency</summary>
          <form className="stack padded" ref={contextForm}>
            <ContextFields />
          </form>
        </details>
      </div>
    </div>
  );
}

function GraphCard({ graph }: { graph: GraphDescription }): ReactNode {
  const [selected, select] = useState("");
  const picker = graph.subgraphs.length > 0 && (
    <select aria-label="Subgraph" value={selected} onChange={({ target }) => select(target.value)}>
      <option value="">{graph.name}</option>
      {graph.subgraphs.map(({ path }) => (
        <option key={path} value={path}>
          {path.replaceAll("|", " › ")}
        </option>
      ))}
    </select>
  );
  return (
    <Card title="Graph" actions={picker}>
      {graph.nodes.length + graph.edges.length > 0 ? (
        <GraphView graph={graph.subgraphs.find(({ path }) => path === selected) ?? graph} />
      ) : (
        <Empty title="No structure to show">A tenant sees a graph's structure after its first run of that graph.</Empty>
      )}
    </Card>
  );
}

function Output({ values, draft }: StreamedRun): ReactNode {
  const messages = chatMessagesOf(values);
  if (draft) messages.push({ key: "draft", role: "assistant", text: draft, parts: [] });
  if (messages.length > 0) return <Chat messages={messages} />;
  if (values === null) return <Empty title="No output yet">State and tokens appear here as they stream.</Empty>;
  return (
    <div className="padded">
      <JsonView value={values} />
    </div>
  );
}
