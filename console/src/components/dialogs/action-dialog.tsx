import { createContext, type PropsWithChildren, type ReactNode, use, useId, useState } from "react";
import type { Progress } from "../../api/bulk-actions.ts";
import { useLongAction, usePermissions } from "../../api/queries.ts";
import { type Fields, withFields } from "../form.tsx";
import { ActionError } from "../notice.tsx";

interface ButtonProps extends PropsWithChildren {
  readonly label: string;
  readonly tone?: "primary" | "danger" | undefined;
  readonly disabled?: boolean;
}

interface DialogProps extends Omit<ButtonProps, "label"> {
  readonly title: string;
  /** The label of the button that performs the action. */
  readonly confirm: string;
  readonly action: (fields: Fields, progress: Progress) => Promise<unknown>;
}

const OpenContext = createContext<(dialog: ReactNode) => void>(() => {});

/** A button that asks before it acts. `children` explain the action, and may contain form fields. */
export function ActionDialog({ label, disabled = false, ...dialog }: ButtonProps & DialogProps): ReactNode {
  return (
    <DialogButton label={label} tone={dialog.tone} disabled={disabled}>
      <Dialog {...dialog} />
    </DialogButton>
  );
}

/** Opens `children`, which render a `Dialog`. Only a token that may write sees the button. */
export function DialogButton({ label, tone, disabled, children }: ButtonProps): ReactNode {
  const open = use(OpenContext);
  if (!usePermissions().mayWrite) return null;
  return (
    <button type="button" className={tone} disabled={disabled} onClick={() => open(children)}>
      {label}
    </button>
  );
}

/** Holds a page's open dialog with the props that it had then, so a refresh can neither close it nor change what the user confirms. */
export function DialogHost({ children }: PropsWithChildren): ReactNode {
  const [opened, setOpened] = useState<ReactNode>();
  return (
    <OpenContext value={setOpened}>
      {children}
      {opened}
    </OpenContext>
  );
}

/** If the action throws, the dialog stays open with its fields and shows the error. */
export function Dialog({ title, confirm, tone = "primary", disabled, action, children }: DialogProps): ReactNode {
  const open = use(OpenContext);
  const titleId = useId();
  const { mutate, error, isPending, done, total } = useLongAction(title, action);
  return (
    <dialog ref={showModal} aria-labelledby={titleId} onClose={() => open(undefined)}>
      <form
        className="stack"
        onSubmit={withFields((fields, form) => mutate(fields, { onSuccess: () => closeAround(form) }))}
      >
        <h2 id={titleId}>{title}</h2>
        {children}
        <ActionError error={error} />
        <div className="row end">
          {total > 1 && (
            <span className="grow muted">
              <progress aria-label="Progress" value={done} max={total} />
              {done.toLocaleString()} of {total.toLocaleString()}
            </span>
          )}
          <button type="button" onClick={({ currentTarget }) => closeAround(currentTarget)}>
            {isPending && total > 1 ? "Stop" : "Back"}
          </button>
          <button type="submit" className={tone} disabled={isPending || disabled}>
            {confirm}
          </button>
        </div>
      </form>
    </dialog>
  );
}

function showModal(dialog: HTMLDialogElement | null): void {
  dialog?.showModal();
}

/** Closing the element before it unmounts returns the focus to the button. */
function closeAround(element: Element): void {
  element.closest("dialog")?.close();
}
