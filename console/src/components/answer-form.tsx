/** The ways to answer a question that is not a tool approval. */
import type { JsonValue } from "@bufbuild/protobuf";
import { type ReactNode, useId, useState } from "react";
import { type AnswerField, readAnswer, toAnswerFields } from "../api/answer-fields.ts";
import { withFields } from "./form.tsx";

type Mode = "No payload" | "Form" | "Yes or no" | "Text" | "JSON";

interface Props {
  readonly schema: JsonValue | undefined;
  readonly isBusy: boolean;
  /** Sends a signal's payload, which may be empty, instead of an answer. */
  readonly isSignal?: boolean;
  /** `read` throws a `SyntaxError` for invalid JSON. */
  readonly onAnswer: (read: () => JsonValue) => void;
}

/** Text is never the default without a schema, because a workflow that tests for a boolean takes "no" for yes. */
export function AnswerForm({ schema, isBusy, isSignal = false, onAnswer }: Props): ReactNode {
  const fields = schema === undefined ? undefined : toAnswerFields(schema);
  const modes = isSignal && schema === undefined ? signalModes : modesFor(schema, fields);
  const [mode, setMode] = useState(modes[0]!);
  const picker = (
    <label className="row muted answer-mode">
      {isSignal ? "Send" : "Answer with"}
      <select name="mode" value={mode} onChange={({ target }) => setMode(target.value as Mode)}>
        {modes.map((name) => (
          <option key={name}>{name}</option>
        ))}
      </select>
    </label>
  );
  if (mode === "Yes or no")
    return (
      <div className="row">
        <button type="button" className="primary" disabled={isBusy} onClick={() => onAnswer(() => true)}>
          Yes
        </button>
        <button type="button" disabled={isBusy} onClick={() => onAnswer(() => false)}>
          No
        </button>
        {picker}
      </div>
    );
  const single = { ...(mode === "Text" ? textField : jsonField), ...(isSignal && { label: "Payload" }) };
  const shown = mode === "Form" ? fields! : mode === "No payload" ? [] : [single];
  return (
    <form
      key={mode}
      className="stack answer-form"
      onSubmit={withFields((values) => onAnswer(() => (mode === "No payload" ? null : readAnswer(shown, values))))}
    >
      {shown.map((field) => (
        <FieldInput key={field.name} field={field} />
      ))}
      {mode === "Text" && <p className="muted">Text is sent as a string. Even "no" is true in a condition.</p>}
      {mode === "JSON" && schema !== undefined && (
        <details>
          <summary className="muted">Schema</summary>
          <pre className="json mono">{JSON.stringify(schema, null, 2)}</pre>
        </details>
      )}
      <div className="row">
        <button type="submit" className="primary" disabled={isBusy}>
          {isSignal ? "Send signal" : "Resume"}
        </button>
        {modes.length > 1 && picker}
      </div>
    </form>
  );
}

const signalModes: readonly Mode[] = ["JSON", "Text", "No payload"];
const textField: AnswerField = { name: "text", label: "Answer", kind: "text", isRequired: true };
const jsonField: AnswerField = { name: "json", label: "Answer as JSON", kind: "json", isRequired: true };

function modesFor(schema: JsonValue | undefined, fields: readonly AnswerField[] | undefined): Mode[] {
  if (schema === undefined) return ["Yes or no", "Text", "JSON"];
  if (!fields) return ["JSON"];
  const isBoolean = fields[0]?.kind === "boolean" && fields[0].property === undefined;
  return [isBoolean ? "Yes or no" : "Form", "JSON"];
}

function FieldInput({ field }: { field: AnswerField }): ReactNode {
  const { name, label, description, kind, isRequired, choices, initial, min, max } = field;
  const common = { id: useId(), name, required: isRequired, defaultValue: initial };
  return (
    <label className="field" htmlFor={common.id}>
      <span>
        {label} {!isRequired && <small className="muted">optional</small>}
      </span>
      {choices ? (
        <select {...common}>
          <option value="" />
          {choices.map((choice) => (
            <option key={choice.json} value={choice.json}>
              {choice.label}
            </option>
          ))}
        </select>
      ) : kind === "json" ? (
        <textarea {...common} className="mono" rows={3} spellCheck={false} placeholder="JSON" />
      ) : kind === "text" ? (
        <input {...common} autoComplete="off" />
      ) : (
        <input {...common} type="number" step={kind === "integer" ? 1 : "any"} min={min} max={max} />
      )}
      {description && <small className="muted">{description}</small>}
    </label>
  );
}
