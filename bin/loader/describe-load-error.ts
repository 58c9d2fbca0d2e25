import { stripVTControlCharacters } from "node:util";
import { explainVirtualModule } from "./framework-modules.ts";
import { isProjectFile } from "./scan-imports.ts";

/** Bun reports the location of parse and resolution errors in a field. */
interface LoadError extends Partial<Error> {
  readonly position?: { readonly file: string; readonly line: number } | null;
}

const stackFrame = /^ +at (?:.*? \(|async )?(?:file:\/\/)?((?:\/|[A-Z]:).*?:\d+)(?::\d+)?\)?$/gm;

/** Describes in one line why a module failed to load, with the user's file and line if they are known. */
export function describeLoadError(thrown: unknown): string {
  if (thrown instanceof AggregateError && thrown.errors.length > 0) return describeLoadError(thrown.errors[0]);
  const { message = String(thrown), stack = "", position } = Object(thrown) as LoadError;
  const reason = stripVTControlCharacters(String(message))
    .replace("\nRequire stack:\n-", " imported from")
    .replace(/\s+/g, " ")
    .trim();
  const frames = [...String(stack).matchAll(stackFrame)].map(([, frame = ""]) => frame);
  const location = position ? `${position.file}:${position.line}` : frames.find(isProjectFile);
  // The stack of a parse error leads to the importer, while its message names the broken file.
  const located = location === undefined || /\.[cm]?[jt]sx?:\d/.test(reason) ? reason : `${reason} (${location})`;
  const fix = explainVirtualModule(reason);
  return fix ? `${located}. ${fix}` : located;
}
