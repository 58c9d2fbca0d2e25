import type { UIMessage } from "@ai-sdk/react";
import { ToolCard } from "./tool-card.tsx";

export interface MessageProps {
  message: UIMessage;
  /** Set until the server has the user's message, or the decisions in an assistant message. */
  delivery: "sending" | "unsent" | undefined;
  onDecision(decision: { id: string; approved: boolean }): void;
  onResend(): void;
}

export function Message(props: MessageProps) {
  const { message, delivery = "", onResend } = props;
  const isOwn = message.role === "user";

  function renderPart(part: UIMessage["parts"][number], index: number) {
    if ("toolCallId" in part) return <ToolCard key={index} part={part} {...props} />;
    if (part.type !== "text") return null;
    return (
      <p key={index} className={isOwn ? `user ${delivery}` : "assistant"}>
        {part.text}
      </p>
    );
  }

  return (
    <>
      {message.parts.map(renderPart)}
      {isOwn && delivery === "unsent" && <Problem text="Not sent." label="Resend" onClick={onResend} />}
    </>
  );
}

export function Problem({ text, label, onClick }: { text: string; label: string; onClick(): void }) {
  return (
    <div className="problem">
      <span>{text}</span>
      <button type="button" onClick={onClick}>
        {label}
      </button>
    </div>
  );
}
