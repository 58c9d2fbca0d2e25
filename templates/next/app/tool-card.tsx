import type { UIMessage } from "@ai-sdk/react";
import { Fragment, type ReactNode } from "react";
import { describeTool } from "../public/describe.js";

/** What a card needs of the message that it is part of. */
export interface CardContext {
  message: UIMessage;
  /** Set until the server has the user's message, or the decisions in an assistant message. */
  delivery: "sending" | "unsent" | undefined;
  onDecision(decision: { id: string; approved: boolean }): void;
  unsentButtons: ReactNode;
}

interface Props extends CardContext {
  part: Extract<UIMessage["parts"][number], { toolCallId: string }>;
}

export function ToolCard({ part, message, delivery, onDecision, unsentButtons }: Props) {
  const { name, tone, label, fields, isUnsent } = describeTool(part, message, delivery);
  const decide = (id: string, approved: boolean) => () => onDecision({ id, approved });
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
          <button type="button" className="primary" onClick={decide(part.approval.id, true)}>
            Approve
          </button>
          <button type="button" onClick={decide(part.approval.id, false)}>
            Reject
          </button>
        </div>
      )}
      {isUnsent && <div className="decision">{unsentButtons}</div>}
    </section>
  );
}
