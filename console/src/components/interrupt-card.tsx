import type { JsonValue } from "@bufbuild/protobuf";
import { type ReactNode, useEffect, useState } from "react";
import { labelWait } from "../../../src/run/api/run-labels.ts";
import { fromValue, type Interrupt, isObject, type Run, type RunError } from "../api/messages.ts";
import { useAction, usePermissions } from "../api/queries.ts";
import { type AnswerRequest, sendAnswer, withoutInterruptId } from "../api/send-answer.ts";
import { sendSignal, signalOf } from "../api/send-signal.ts";
import { formatDuration, formatPreview } from "../format.ts";
import { AnswerForm } from "./answer-form.tsx";
import { ActionDialog } from "./dialogs/action-dialog.tsx";
import { JsonField, TextField } from "./form.tsx";
import { JsonView } from "./json-view.tsx";
import { ActionError, Notice } from "./notice.tsx";
import { Card } from "./page.tsx";

/** A request to run tools, and the resume values that answer it. */
interface Approval {
  readonly tool: string;
  readonly input: JsonValue;
  readonly approve: JsonValue;
  edit(input: JsonValue): JsonValue;
  reject(reason: string): JsonValue;
}

interface Actions {
  /** Called for each answer, because the request's options come from a form. */
  readonly readRequest: () => AnswerRequest;
  readonly onAnswered?: (run: Run) => void;
  /** Set while the questions may have changed. */
  readonly isOutdated: boolean;
}

/** The value of an interrupt that a timer or a signal ends. */
interface Wait {
  readonly type: string;
  readonly untilMs?: number;
  readonly name?: string;
  readonly task?: string;
  readonly attempt?: number;
}

const skipLabels: Readonly<Record<string, string>> = { sleep: "Wake now", start: "Start now", retry: "Retry now" };

/** A fan-out can ask thousands of questions at once. */
const cardsPerPage = 20;
/** Longer than a double click, whose second click would otherwise answer the question that has moved under the pointer. */
const settleMs = 600;

export function InterruptCards({
  interrupts,
  rejection,
  ...actions
}: Actions & {
  interrupts: readonly Interrupt[];
  /** Why the run's latest answer was rejected, for any sender. */
  rejection?: RunError | undefined;
}): ReactNode {
  const [limit, setLimit] = useState(cardsPerPage);
  const questions = interrupts.filter((interrupt) => !isChildWait(interrupt));
  const layout = actions.isOutdated ? undefined : questions.slice(0, limit).map(keyOf).join();
  const [settledLayout, setSettledLayout] = useState<string>();
  useEffect(() => {
    setSettledLayout(undefined);
    const timer = setTimeout(() => setSettledLayout(layout), settleMs);
    return () => clearTimeout(timer);
  }, [layout]);
  const isOutdated = actions.isOutdated || layout !== settledLayout;
  const rejections = readChildRejections(interrupts);
  const rejectionOf = ({ id }: Interrupt) =>
    rejection?.field === `resume.${id}` ? withoutInterruptId(rejection.message, id) : rejections[id];
  return (
    <>
      {questions.slice(0, limit).map((interrupt) => (
        <InterruptCard
          key={keyOf(interrupt)}
          interrupt={interrupt}
          rejection={rejectionOf(interrupt)}
          {...actions}
          isOutdated={isOutdated}
        />
      ))}
      {questions.length > limit && (
        <button type="button" className="link" onClick={() => setLimit(limit + cardsPerPage)}>
          Show more of {questions.length.toLocaleString()}
        </button>
      )}
    </>
  );
}

/** A child checks an answer after its parent has accepted it. The parent then asks again, and its wait has the reasons by ID. */
function readChildRejections(interrupts: readonly Interrupt[]): Record<string, string> {
  const waits = interrupts.filter(isChildWait).map(({ value, valueJson }) => fromValue(value, valueJson));
  return Object.assign({}, ...waits.filter(isObject).map(({ rejectedAnswers }) => rejectedAnswers));
}

/** LangGraph.js gives all interrupts of a task one ID. */
function keyOf({ id, value, valueJson }: Interrupt): string {
  return JSON.stringify([id, fromValue(value, valueJson)]);
}

function InterruptCard({
  interrupt,
  readRequest,
  onAnswered,
  isOutdated,
  rejection,
}: Actions & { interrupt: Interrupt; rejection: string | undefined }): ReactNode {
  const value = fromValue(interrupt.value, interrupt.valueJson);
  const approval = toApproval(value);
  const wait = toWait(value);
  const title = approval ? `Approve ${approval.tool}?` : titleOf(value);
  const shown = shownValueOf(interrupt);
  const answer = async (given: JsonValue) => {
    const [name, sent] = [signalOf(interrupt), { interruptId: interrupt.id, value: given }];
    const label = typeof shown === "string" ? formatPreview(shown) : title;
    const run = await (name === undefined
      ? sendAnswer(readRequest(), { ...sent, question: value, title: label })
      : sendSignal(readRequest(), { ...sent, name }));
    if (run) onAnswered?.(run);
  };
  const { mayWrite } = usePermissions();
  const { mutate, error, isPending } = useAction(async (read: () => JsonValue) => await answer(read()));
  const isBusy = isPending || isOutdated;
  const schemaJson = interrupt.responseSchemaJson;
  const note = wait && describeWait(wait);
  if (wait && wait.type !== "signal") {
    const skip = mayWrite && (
      <button type="button" disabled={isBusy} onClick={() => mutate(() => true)}>
        {skipLabels[wait.type]}
      </button>
    );
    return (
      <Card title={title} note={note} actions={skip} tone="warn">
        <ActionError error={error} />
      </Card>
    );
  }
  return (
    <Card title={title} note={note} tone="warn">
      <div className="stack padded">
        {typeof shown === "string" ? <p className="question verbatim">{shown}</p> : !wait && <JsonView value={shown} />}
        {interrupt.inputWithDefaultsJson && (
          <details>
            <summary className="muted">Includes the tool's defaults. Show what the model sent</summary>
            <JsonView value={approval?.input ?? null} />
          </details>
        )}
        <ActionError error={error} />
        {!error && rejection && (
          <Notice tone="bad" title="The last answer was rejected">
            {rejection}
          </Notice>
        )}
        {!mayWrite ? (
          <p className="muted">Answering needs the "run" permission.</p>
        ) : approval ? (
          <div className="row">
            <button type="button" className="primary" disabled={isBusy} onClick={() => mutate(() => approval.approve)}>
              Approve
            </button>
            <ActionDialog
              label="Edit"
              disabled={isBusy}
              title={`Edit the call to ${approval.tool}`}
              confirm="Approve with changes"
              action={({ input }) => answer(approval.edit(JSON.parse(input!)))}
            >
              <JsonField label="Input" name="input" value={approval.input} />
            </ActionDialog>
            <ActionDialog
              label="Reject"
              disabled={isBusy}
              tone="danger"
              title={`Reject the call to ${approval.tool}?`}
              confirm="Reject call"
              action={({ reason }) => answer(approval.reject(reason!))}
            >
              <TextField label="Reason, for the model" name="reason" />
            </ActionDialog>
          </div>
        ) : (
          <AnswerForm
            schema={schemaJson === undefined ? undefined : JSON.parse(schemaJson)}
            isBusy={isBusy}
            isSignal={wait !== undefined}
            onAnswer={mutate}
          />
        )}
      </div>
    </Card>
  );
}

/** For an approval, the arguments that the tool will get. For `forStaff`, the value that it has wrapped. */
function shownValueOf({ value, valueJson, inputWithDefaultsJson }: Interrupt): JsonValue {
  if (inputWithDefaultsJson) return JSON.parse(inputWithDefaultsJson);
  const json = fromValue(value, valueJson);
  if (isObject(json) && json.type === "agentmatic:staff-question") return json.question ?? null;
  return toApproval(json)?.input ?? json;
}

/** Describes an interrupt in two lines. */
export function summarizeInterrupt(interrupt: Interrupt): { readonly title: string; readonly preview: string } {
  const value = fromValue(interrupt.value, interrupt.valueJson);
  const shown = shownValueOf(interrupt);
  const fields = isObject(shown) && Object.entries(shown).map(([name, item]) => `${name}: ${JSON.stringify(item)}`);
  const text = typeof shown === "string" ? shown : fields ? fields.join(", ") : JSON.stringify(shown);
  return { title: toApproval(value)?.tool ?? titleOf(value), preview: formatPreview(text) };
}

/** Only the children end this wait. Their questions are interrupts of their own. */
export function isChildWait(interrupt: Interrupt): boolean {
  const value = fromValue(interrupt.value, interrupt.valueJson);
  return isObject(value) && value.type === "children" && typeof value.count === "number";
}

/** Whether the interrupt needs a person, and is not ended by a timer, a signal or children. */
export function isQuestion(interrupt: Interrupt): boolean {
  return !isChildWait(interrupt) && !toWait(fromValue(interrupt.value, interrupt.valueJson));
}

function titleOf(value: JsonValue): string {
  const wait = toWait(value);
  return labelWait({ kind: wait?.type ?? "question", signal: wait?.name, untilMs: wait?.untilMs }, Date.now());
}

function toWait(value: JsonValue): Wait | undefined {
  if (!isObject(value) || typeof value.type !== "string") return undefined;
  const isSignal = value.type === "signal" && typeof value.name === "string";
  const isTimer = Object.hasOwn(skipLabels, value.type) && typeof value.untilMs === "number";
  return isSignal || isTimer ? (value as unknown as Wait) : undefined;
}

function describeWait({ untilMs = 0, task, attempt }: Wait): string {
  const leftMs = untilMs - Date.now();
  const notes = [leftMs > 0 && `${formatDuration(leftMs)} left`, task && `attempt ${attempt} of ${task} has failed`];
  return notes.filter(Boolean).join("; ");
}

/** Recognizes an agent's approval requests, and those of LangChain's human-in-the-loop middleware. */
function toApproval(value: JsonValue): Approval | undefined {
  if (!isObject(value)) return undefined;
  if (value.type === "approval" && typeof value.tool === "string" && value.toolCallId) {
    return {
      tool: value.tool,
      input: value.input ?? null,
      approve: true,
      edit: (input) => ({ approved: true, input }),
      reject: (reason) => (reason ? { approved: false, reason } : false),
    };
  }
  if (!Array.isArray(value.actionRequests)) return undefined;
  const calls = value.actionRequests.filter(isObject).map(({ name = "", args = {} }) => ({ name, args }));
  return {
    tool: calls.map(({ name }) => name).join(", "),
    input: calls,
    approve: { decisions: calls.map(() => ({ type: "approve" })) },
    edit: (edited) => ({ decisions: [edited].flat().map((editedAction) => ({ type: "edit", editedAction })) }),
    reject: (message) => ({ decisions: calls.map(() => ({ type: "reject", ...(message && { message }) })) }),
  };
}
