import { createContext, type PropsWithChildren, type ReactNode, use, useId, useState } from "react";
import type { Progress } from "../api/bulk-actions.ts";
import { useLongAction, usePermissions } from "../api/queries.ts";
import { type Fields, withFields } from "./form.tsx";
import { ActionError } from "./notice.tsx";

interface Props extends PropsWithChildren {
  readonly label: string;
  readonly title: string;
  /** The label of the button that performs the action. */
  readonly confirm: string;
  readonly tone?: "primary" | "danger";
  readonly disabled?: boolean;
  readonly action: (fields: Fields, progress: Progress) => Promise<unknown>;
}

const OpenContext = createContext<(dialog: Props) => void>(() => {});

/**
 * A button that asks before it acts, for a token that may write. `children` explain the action, and may contain form fields. If
 * the action throws, the dialog stays open with its fields and shows the error.
 */
export function ActionDialog(props: Props): ReactNode {
  const open = use(OpenContext);
  if (!usePermissions().mayWrite) return null;
  return (
    <button type="button" className={props.tone} disabled={props.disabled} onClick={() => open(props)}>
      {props.label}
    </button>
  );
}

/** Holds a page's open dialog with the props that it had then, so a refresh can neither close it nor change what the user confirms. */
export function DialogHost({ children }: PropsWithChildren): ReactNode {
  const [opened, setOpened] = useState<Props>();
  return (
    <OpenContext value={setOpened}>
      {children}
      {opened && <OpenDialog {...opened} onClose={() => setOpened(undefined)} />}
    </OpenContext>
  );
}

function OpenDialog({
  title,
  confirm,
  tone = "primary",
  action,
  children,
  onClose,
}: Props & { onClose(): void }): ReactNode {
  const titleId = useId();
  const { mutate, error, isPending, done, total } = useLongAction(action);
  return (
    <dialog ref={showModal} aria-labelledby={titleId} onClose={onClose}>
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
          <button type="submit" className={tone} disabled={isPending}>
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
