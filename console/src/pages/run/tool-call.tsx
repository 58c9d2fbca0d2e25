/** The arguments and result of the tool call that is selected in the timeline. */
import { Fragment, type ReactNode, useEffect, useRef } from "react";
import type { TimelineSpan, TimelineStep } from "../../api/messages.ts";
import { useThreadState } from "../../api/queries.ts";
import { findToolExchanges } from "../../api/tool-calls.ts";
import { JsonView } from "../../components/json-view.tsx";
import { Card } from "../../components/page.tsx";
import { Empty, QueryView } from "../../components/query-view.tsx";
import { formatDuration } from "../../format.ts";
import { setParams } from "../../router.ts";
import type { RunPart } from "./use-timeline.ts";

interface Props {
  readonly threadId: string;
  readonly steps: readonly TimelineStep[];
  readonly span: TimelineSpan;
}

/** Not every call has an ID, so the URL names calls by their position in their run. */
export function toolCallsOf({ number, steps }: RunPart): { readonly key: string; readonly span: TimelineSpan }[] {
  const spans = steps.flatMap((step) => step.spans).filter(({ kind }) => kind === "tool");
  return spans.map((span, index) => ({ key: `${number}.${index + 1}`, span }));
}

export function ToolCallCard({ threadId, steps, span }: Props): ReactNode {
  const { name, toolCallId, ns = "", outcome, durationMs } = span;
  const query = useThreadState({ threadId, ns, checkpointId: findCheckpointId(steps, span) });
  const panel = useRef<HTMLDivElement>(null);
  // In a narrow window, the card is above the timeline.
  useEffect(() => void panel.current?.scrollIntoView({ block: "nearest" }), []);
  const close = (
    <button type="button" onClick={() => setParams({ tool: "" })}>
      Close
    </button>
  );
  return (
    <Card title={name} note={`${outcome === "ok" ? "" : `${outcome}, `}${formatDuration(durationMs)}`} actions={close}>
      <div className="tool-call" ref={panel}>
        <QueryView query={query}>
          {({ values }) => {
            const exchanges = findToolExchanges(values, name, toolCallId);
            if (exchanges.length === 0)
              return <Empty title="No arguments">The state's messages do not have this call.</Empty>;
            return (
              <div className="stack padded">
                {exchanges.length > 1 && <p className="muted">It is one of these {exchanges.length} calls.</p>}
                {exchanges.map(({ id, input, output }) => (
                  <Fragment key={id}>
                    <section aria-label="Arguments">
                      <h3 className="muted">Arguments from the model</h3>
                      <JsonView value={input} />
                    </section>
                    <section aria-label="Result">
                      <h3 className="muted">Result</h3>
                      {output === undefined ? "Its step has not been committed." : <JsonView value={output} />}
                    </section>
                  </Fragment>
                ))}
              </div>
            );
          }}
        </QueryView>
      </div>
    </Card>
  );
}

/**
 * Returns the checkpoint that ended the call's superstep, which a later run commits if another call awaited approval.
 * Until there is one, the checkpoint before has the arguments.
 */
function findCheckpointId(steps: readonly TimelineStep[], span: TimelineSpan): string | undefined {
  const index = steps.findIndex(({ spans }) => spans.includes(span));
  const isOwn = ({ ns, checkpointId }: TimelineStep) => ns === (span.ns ?? "") && checkpointId !== "";
  return (steps.slice(index).find(isOwn) ?? steps.findLast(isOwn))?.checkpointId;
}
