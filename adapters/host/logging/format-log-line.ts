/** Formats log lines as JSON or as `level=warn msg="…" key=value` text. */

import { ContentRecorder } from "../../../src/run/telemetry/tracing/content-recorder.ts";
import { escapeControls } from "./escape-controls.ts";

/** Longer field values are truncated. */
const maxValueChars = 1000;
/** Serializes any value, including cyclic ones, so that logging cannot fail a run. */
const serializer = new ContentRecorder(false, [], undefined, []);

export type LogFormat = "json" | "text";
type Fields = Readonly<Record<string, unknown>>;

export function formatLogLine(format: LogFormat, level: string, message: string, fields: Fields): string {
  const standard = { time: new Date().toISOString(), level, msg: message };
  // The standard fields are spread twice, so that they come first and cannot be overwritten.
  const all = { ...standard, ...fields, ...standard };
  const pairs = Object.entries(all).filter(([, value]) => value !== undefined);
  const line =
    format === "json"
      ? JSON.stringify(Object.fromEntries(pairs.map(([key, value]) => [key, toJsonValue(value)])))
      : pairs.map(([key, value]) => `${toTextValue(key)}=${toTextValue(value)}`).join(" ");
  // JSON lines reach terminals too, through `kubectl logs`.
  return escapeControls(line);
}

/** Keeps numbers, booleans and null, and converts anything else to truncated text. */
function toJsonValue(value: unknown): unknown {
  return typeof value === "boolean" || Number.isFinite(value) || value === null ? value : truncate(value);
}

function toTextValue(value: unknown): string {
  const text = truncate(value);
  return /^[\w.:/@+-]+$/.test(text) ? text : JSON.stringify(text);
}

function truncate(value: unknown): string {
  const text = typeof value === "object" && value !== null ? serializer.text(value) : String(value);
  return text.length > maxValueChars ? `${text.slice(0, maxValueChars)}…` : text;
}
