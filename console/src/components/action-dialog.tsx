import { type PropsWithChildren, type ReactNode, useId, useState } from "react";
import type { Progress } from "../api/bulk-actions.ts";
import { useLongAction } from "../api/queries.ts";
import { type Fields, withFields } from "./form.tsx";
import { ErrorNotice } from "./notice.tsx";

interface Props extends PropsWithChildren {
  readonly label: string;
  readonly title: string;
  /** The label of the button that performs the action. */
  readonly confirm: string;
  readonly tone?: "primary" | "danger";
  readonly disabled?: boolean;
  readonly action: (fields: Fields, progress: Progress) => Promise<unknown>;
}

/** A button that asks before it acts. `children` explain the action, and may contain form fields. */
export function ActionDialog(props: Props): ReactNode {
  // The props are frozen when the dialog opens, so a refresh cannot change what the user confirms.
  const [opened, setOpened] = useState<Props>();
  return (
    <>
      <button type="button" className={props.tone} disabled={props.disabled} onClick={() => setOpened(props)}>
        {props.label}
      </button>
      {opened && <OpenDialog {...opened} onClose={() => setOpened(undefined)} />}
    </>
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
        <ErrorNotice error={error} />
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
