import type { ReactNode } from "react";
import { canRetry } from "../api/messages.ts";
import { canCancel, type RepairAction } from "../api/repair-plan.ts";
import { DialogButton } from "./dialogs/action-dialog.tsx";
import { RepairDialog, type RepairSubject, repairWords } from "./dialogs/repair-dialog.tsx";

const actions: readonly RepairAction[] = ["retry", "restart", "cancel"];

/** The buttons that repair runs. For a search, only the preview tells which of its runs allow an action. */
export function RunActions({ subject, onDone }: { subject: RepairSubject; onDone?: () => void }): ReactNode {
  return actions.map((action) => (
    <DialogButton
      key={action}
      label={repairWords[action].verb}
      tone={action === "cancel" ? "danger" : undefined}
      disabled={"runs" in subject && !subject.runs.some(action === "cancel" ? canCancel : canRetry)}
    >
      <RepairDialog action={action} subject={subject} onDone={onDone} />
    </DialogButton>
  ));
}
