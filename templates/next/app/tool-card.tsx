import type { UIMessage } from "@ai-sdk/react";
import { Fragment } from "react";
import { describeTool } from "../public/describe-tool.js";

interface Props {
  part: Extract<UIMessage["parts"][number], { toolCallId: string }>;
  onDecision(decision: { id: string; approved: boolean }): void;
}

export function ToolCard({ part, onDecision }: Props) {
  const { name, tone, label, fields } = describeTool(part);
  return (
    <section className="tool">
      <header>
        <strong>{name}</strong>
        <span className={`badge ${tone}`}>{label}</span>
      </header>
      <dl>
        {fields.map(([field, value]) => (
          <Fragment key={field}>
            <dt>{field}</dt>
            <dd>{value}</dd>
          </Fragment>
        ))}
      </dl>
      {part.state === "approval-requested" && (
        <div className="decision">
          <button
            type="button"
            className="primary"
            onClick={() => onDecision({ id: part.approval.id, approved: true })}
          >
            Approve
          </button>
          <button type="button" onClick={() => onDecision({ id: part.approval.id, approved: false })}>
            Reject
          </button>
        </div>
      )}
    </section>
  );
}
