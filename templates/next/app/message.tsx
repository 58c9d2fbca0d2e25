import type { UIMessage } from "@ai-sdk/react";
import type { ReactNode } from "react";
import { type CardContext, ToolCard } from "./tool-card.tsx";

export interface MessageProps extends CardContext {
  /** Says that the answer was stopped or is incomplete. */
  note?: string | undefined;
}

export function Message(props: MessageProps) {
  const { message, delivery = "", note, unsentButtons } = props;
  const isOwn = message.role === "user";

  function renderPart(part: UIMessage["parts"][number], index: number) {
    if ("toolCallId" in part) return <ToolCard key={index} part={part} {...props} />;
    if (part.type !== "text" || !part.text.trim()) return null;
    return (
      <p key={index} className={isOwn ? `user ${delivery}` : "assistant"}>
        {part.text}
      </p>
    );
  }

  return (
    <>
      {message.parts.map(renderPart)}
      {isOwn && delivery === "unsent" && <Problem text="Not sent.">{unsentButtons}</Problem>}
      {note && <p className="note">{note}</p>}
    </>
  );
}

export function Problem({ text, children }: { text: string; children: ReactNode }) {
  return (
    <div className="problem">
      <span>{text}</span>
      {children}
    </div>
  );
}

export function Button({ label, onClick }: { label: string; onClick(): void }) {
  return (
    <button type="button" onClick={onClick}>
      {label}
    </button>
  );
}
