/** The part of `useChat`'s state that decides when to send approvals. */
interface ChatMessages {
  readonly messages: readonly { readonly parts: readonly { readonly type: string; readonly state?: unknown }[] }[];
}

/**
 * Tells `useChat` to send once the user has decided every approval request. The AI SDK's own predicate also waits for the
 * results of the step's other calls, so it never sends beside a call that sleeps or awaits staff.
 *
 * @example
 * ```ts
 * const chat = useChat({ id, messages, transport, sendAutomaticallyWhen: approvalsAreAnswered });
 * ```
 */
export function approvalsAreAnswered({ messages }: ChatMessages): boolean {
  const parts = messages.at(-1)?.parts ?? [];
  const lastStep = parts.slice(parts.findLastIndex(({ type }) => type === "step-start") + 1);
  return (
    lastStep.some(({ state }) => state === "approval-responded") &&
    !parts.some(({ state }) => state === "approval-requested")
  );
}
