/** The details of the model call that is selected in the timeline. */

import type { JsonValue } from "@bufbuild/protobuf";
import { useQuery } from "@tanstack/react-query";
import { type PropsWithChildren, type ReactNode, useEffect, useRef, useState } from "react";
import type { ModelCall } from "../../../../src/run/api/model-call.ts";
import { toChatMessage } from "../../api/chat-messages.ts";
import { client } from "../../api/client.ts";
import { isObject, type TimelineSpan } from "../../api/messages.ts";
import { JsonView } from "../../components/json-view.tsx";
import { Notice } from "../../components/notice.tsx";
import { Facts } from "../../components/page.tsx";
import { Empty, QueryView } from "../../components/query-view.tsx";
import { formatCost, formatCount, formatDuration, formatTokens } from "../../format.ts";
import { setParams } from "../../router.ts";
import type { RunPart } from "./use-timeline.ts";
import "../../styles/model-call.css";

const messagesPerPage = 30;
const maxPlainChars = 20_000;

interface ListedCall {
  readonly key: string;
  readonly runId: string;
  readonly span: TimelineSpan;
}

/** A call that was not captured has no ID, so the URL names calls by their position in their run. */
export function modelCallsOf({ number, run: { runId }, steps }: RunPart): ListedCall[] {
  const spans = steps.flatMap((step) => step.spans).filter(({ kind }) => kind === "model");
  return spans.map((span, index) => ({ key: `${number}.${index + 1}`, runId, span }));
}

export function ModelCallView({ calls, selected }: { calls: readonly ListedCall[]; selected: ListedCall }): ReactNode {
  const { runId, span } = selected;
  const index = calls.indexOf(selected);
  const { callId = "" } = span;
  const query = useQuery({
    queryKey: ["model-call", runId, callId],
    queryFn: async ({ signal }): Promise<ModelCall> =>
      JSON.parse((await client.getModelCall({ runId, callId }, { signal })).callJson),
    enabled: callId !== "",
    refetchInterval: false,
  });
  const { data } = query;
  const panel = useRef<HTMLDivElement>(null);
  // The panel is below the timeline, often outside the window.
  useEffect(() => {
    if (data || !callId) panel.current?.scrollIntoView({ block: "nearest" });
  }, [data, callId]);
  return (
    <div className="model-call stack padded" ref={panel}>
      <div className="row">
        <h2 className="grow">
          Call {index + 1} of {calls.length}
        </h2>
        {Object.entries({ Previous: calls[index - 1], Next: calls[index + 1] }).map(([label, call]) => (
          <button type="button" key={label} disabled={!call} onClick={() => setParams({ call: call?.key })}>
            {label}
          </button>
        ))}
      </div>
      <Facts
        facts={{
          Model: span.name,
          Provider: data?.provider,
          "Called by": data && [data.graph, data.node].filter(Boolean).join(" › "),
          Duration: formatDuration(span.durationMs),
          Tokens: formatTokens(span.inputTokens, span.outputTokens),
          Cost: formatCost(span.cost),
          "Finish reason": data?.finishReason,
        }}
      />
      {callId ? (
        <QueryView query={query}>{(call) => <CallContent key={callId} call={call} />}</QueryView>
      ) : (
        <Empty title="The prompt was not captured">
          Set <code>AGENTMATIC_CAPTURE_MODEL_CALLS=true</code> on the workers to store prompts and responses.
        </Empty>
      )}
    </div>
  );
}

function CallContent({ call }: { call: ModelCall }): ReactNode {
  const { prompt, tools, settings, response, warnings, usage, error } = call;
  const [showsJson, setShowsJson] = useState(false);
  return (
    <>
      {error && (
        <Notice tone="bad" title={`The call failed${error.status ? ` with status ${error.status}` : ""}`}>
          <p className="verbatim">{error.message}</p>
        </Notice>
      )}
      {warnings.length > 0 && (
        <Notice tone="warn" title={formatCount(warnings.length, "provider warning")}>
          <p className="verbatim">{(warnings as JsonValue[]).map(describeWarning).join("\n")}</p>
        </Notice>
      )}
      {showsJson ? (
        <pre>{JSON.stringify(call, null, 2)}</pre>
      ) : (
        <div className="model-call-columns">
          <Section title="Prompt" note={formatCount(prompt.length, "message")}>
            <Prompt messages={prompt as JsonValue[]} />
          </Section>
          <div className="stack">
            {response !== undefined && (
              <Section title="Response">
                <Message value={response as JsonValue} />
              </Section>
            )}
            <Section title="Tools" note={tools.length === 0 ? "none" : ""}>
              {[...(tools as JsonValue[]).entries()].map(([position, tool]) => (
                <details key={position}>
                  <summary className="mono">{toolNameOf(tool)}</summary>
                  <pre>{JSON.stringify(tool, null, 2)}</pre>
                </details>
              ))}
            </Section>
            <Section title="Settings">
              <JsonView value={settings as JsonValue} />
            </Section>
            {usage !== undefined && (
              <Section title="Usage">
                <JsonView value={usage as JsonValue} />
              </Section>
            )}
          </div>
        </div>
      )}
      <div>
        <button type="button" onClick={() => setShowsJson(!showsJson)}>
          {showsJson ? "Show messages" : "Show JSON"}
        </button>
      </div>
    </>
  );
}

function Section({ title, note, children }: PropsWithChildren<{ title: string; note?: string }>): ReactNode {
  return (
    <section aria-label={title}>
      <header className="row">
        <h2>{title}</h2>
        <span className="muted">{note}</span>
      </header>
      {children}
    </section>
  );
}

/** A long prompt shows its first message, which has the instructions, and its end. */
function Prompt({ messages }: { messages: readonly JsonValue[] }): ReactNode {
  const [limit, setLimit] = useState(messagesPerPage);
  const [first, ...rest] = [...messages.entries()].map(([position, value]) => <Message key={position} value={value} />);
  return (
    <>
      {first}
      {rest.length > limit && (
        <button type="button" className="link" onClick={() => setLimit(limit * 4)}>
          Show more of {formatCount(rest.length - limit, "hidden message")}
        </button>
      )}
      {rest.slice(-limit)}
    </>
  );
}

/** Unlike a chat, this renders no Markdown, because the model sees every character. */
function Message({ value }: { value: JsonValue }): ReactNode {
  const { role, text, parts } = toChatMessage(isObject(value) ? value : { content: value }, "");
  return (
    <article>
      <span className="muted speaker">{role}</span>
      <div>
        {text.length > maxPlainChars ? <JsonView value={text} /> : <pre>{text}</pre>}
        {parts.map((part) => (
          <div key={part.key}>
            <strong>{part.title}</strong>
            {typeof part.value === "string" && part.value.length <= maxPlainChars ? (
              <pre>{part.value}</pre>
            ) : (
              <JsonView value={part.value} />
            )}
          </div>
        ))}
      </div>
    </article>
  );
}

function describeWarning(warning: JsonValue): string {
  const fields = isObject(warning) ? Object.values(warning) : [warning];
  return fields.map((field) => (typeof field === "string" ? field : JSON.stringify(field))).join(": ");
}

/** LangChain reports tools in each provider's own format. */
function toolNameOf(tool: JsonValue): string {
  if (!isObject(tool)) return "tool";
  const name = isObject(tool.function) ? tool.function.name : (tool.name ?? tool.type);
  return typeof name === "string" ? name : "tool";
}
