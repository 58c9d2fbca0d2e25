import type { JsonObject, JsonValue } from "@bufbuild/protobuf";
import type { ComponentProps, ReactNode, SyntheticEvent } from "react";
import { isObject } from "../api/messages.ts";

export type Fields = Readonly<Record<string, string>>;

/** Returns a submit handler that passes on the form's values. */
export function withFields(handle: (fields: Fields, form: HTMLFormElement) => void) {
  return (event: SyntheticEvent<HTMLFormElement>): void => {
    event.preventDefault();
    handle(readFields(event.currentTarget), event.currentTarget);
  };
}

export function readFields(form: HTMLFormElement | null): Fields {
  return Object.fromEntries(new FormData(form ?? undefined)) as Fields;
}

export function parseJsonObject(subject: string, text: string): JsonObject {
  let value: JsonValue;
  try {
    value = JSON.parse(text);
  } catch (error) {
    throw new SyntaxError(`${subject} is not JSON: ${(error as Error).message}`);
  }
  if (!isObject(value)) throw new SyntaxError(`${subject} must be an object, such as { "name": "value" }.`);
  return value;
}

/** Parses `key=value`, with or without spaces around either part. */
export function parseFilter<Value>(
  text: string | undefined,
  parseValue: (text: string) => Value,
): Record<string, Value> | undefined {
  const [key = "", ...value] = text?.split("=") ?? [];
  return key.trim() ? { [key.trim()]: parseValue(value.join("=").trim()) } : undefined;
}

export function parseJsonOrText(text: string): JsonValue {
  try {
    return JSON.parse(text);
  } catch (error) {
    // A mistake in an object or a list must not turn it into a string.
    if (/^\s*[[{]/.test(text)) throw error;
    return text;
  }
}

export function TextField({ label, ...input }: { label: string } & ComponentProps<"input">): ReactNode {
  return (
    <label className="field">
      {label}
      <input autoComplete="off" {...input} />
    </label>
  );
}

export function JsonField({ label, name, value = {} }: { label: string; name: string; value?: JsonValue }): ReactNode {
  return (
    <label className="field">
      {label}
      <textarea
        className="mono"
        name={name}
        rows={7}
        required
        spellCheck={false}
        defaultValue={JSON.stringify(value, null, 2)}
      />
    </label>
  );
}
