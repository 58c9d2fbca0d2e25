import { Code } from "@connectrpc/connect";
import { CircleAlert, CircleCheck, Info, TriangleAlert } from "lucide-react";
import type { PropsWithChildren, ReactNode } from "react";
import { hasCode, isDisconnected, isOutcomeUnknown, messageOf } from "../api/client.ts";

const icons = { good: CircleCheck, info: Info, warn: TriangleAlert, bad: CircleAlert };

export function Notice({
  tone,
  title,
  children,
}: PropsWithChildren<{ tone: keyof typeof icons; title: string }>): ReactNode {
  const Icon = icons[tone];
  return (
    <div className={`notice ${tone}`} role={tone === "bad" ? "alert" : "status"}>
      <Icon />
      <div className="grow">
        <strong>{title}</strong>
        <div>{children}</div>
      </div>
    </div>
  );
}

export function ErrorNotice({ error }: { error: unknown }): ReactNode {
  if (!error) return null;
  return (
    <Notice tone={isDisconnected(error) ? "warn" : "bad"} title={titleOf(error)}>
      {messageOf(error)}
    </Notice>
  );
}

/** The error of a call that changes something. Without a response, that may still have happened. */
export function ActionError({ error }: { error: unknown }): ReactNode {
  if (!isOutcomeUnknown(error)) return <ErrorNotice error={error} />;
  return (
    <Notice tone="warn" title="Not confirmed">
      This may or may not have taken effect. If you repeat it unchanged, it takes effect only once. ({messageOf(error)})
    </Notice>
  );
}

function titleOf(error: unknown): string {
  if (error instanceof SyntaxError) return "Invalid JSON";
  if (isDisconnected(error)) return "Disconnected";
  if (hasCode(error, Code.NotFound)) return "Not found";
  if (hasCode(error, Code.Unauthenticated)) return "Sign in again";
  if (hasCode(error, Code.InvalidArgument) || hasCode(error, Code.FailedPrecondition)) return "Refused";
  return hasCode(error, Code.PermissionDenied) ? "Not permitted" : "Request failed";
}
