/** The context editor of every form that starts or continues a run. */
import type { ReactNode } from "react";
import { type Fields, parseJsonObject, TextField } from "./form.tsx";

/** What a new run's nodes read, whom it acts for, and where it may execute. */
export function ContextFields(): ReactNode {
  return (
    <>
      <ContextField label="Context, which nodes and tools read" placeholder='{ "customerId": "c42" }' />
      <div className="columns">
        <TextField label="User" name="user" placeholder="Nobody" />
        <ResidencyField />
      </div>
    </>
  );
}

/** A context may hold credentials, so the API never returns the current one. */
export function NewContextField(): ReactNode {
  return <ContextField label="New context" placeholder="A JSON object. Leave empty to keep the run's context." />;
}

export function ResidencyField(): ReactNode {
  return <TextField label="Residency" name="residency" placeholder="Zones or regions, such as eu" />;
}

export function toRunOptions({ context = "", user, residency = "" }: Fields) {
  const regions = residency.split(/[\s,]+/).filter(Boolean);
  return {
    context: { user: user?.trim() || undefined, residency: regions.length > 0 ? { regions } : undefined },
    settings: context.trim() ? { context: parseJsonObject("The context", context) } : undefined,
  };
}

function ContextField({ label, placeholder }: { label: string; placeholder: string }): ReactNode {
  return (
    <label className="field">
      {label}
      <textarea className="mono" name="context" rows={3} spellCheck={false} placeholder={placeholder} />
    </label>
  );
}
