/** Formats command output as tables, or as JSON lines with --json. */

import process from "node:process";
import type { Command } from "commander";
import { escapeControls, escapeLine } from "../../adapters/host/logging/escape-controls.ts";

export interface Output {
  readonly isJson: boolean;
  /** Prints `value` with --json and the formatted text otherwise. Control characters are escaped in both. */
  print(value: unknown, format: () => string): void;
  /** Prints text for people to stderr, except with --json. */
  note(text: string | undefined): void;
}

export function outputFor(command: Command): Output {
  const { json } = command.optsWithGlobals<{ json?: boolean }>();
  return {
    isJson: json === true,
    print: (value, format) => {
      const text = json ? JSON.stringify(value) : format();
      if (text !== "") process.stdout.write(`${escapeControls(text)}\n`);
    },
    note: (text) => {
      if (text && !json) process.stderr.write(`${escapeControls(text)}\n`);
    },
  };
}

/** Formats a table, padding every column except the last. */
export function formatTable(head: readonly string[], rows: readonly (readonly string[])[]): string {
  const all = [head, ...rows].map((row) => row.map(escapeLine));
  const widths = head.map((_, column) => all.reduce((width, row) => Math.max(width, row[column]?.length ?? 0), 0));
  return all
    .map((row) =>
      row
        .map((cell, column) => (column === row.length - 1 ? cell : cell.padEnd(widths[column]!)))
        .join("  ")
        .trimEnd(),
    )
    .join("\n");
}

/** Joins lines that may contain a user's text, which then cannot pass for a line of its own. Absent lines are left out. */
export function joinLines(lines: readonly (string | false | undefined)[]): string {
  return lines.flatMap((line) => (line ? escapeLine(line) : [])).join("\n");
}

/** Formats an age such as `3 s`, `5 min`, `2 h` or `4 d`. */
export function formatAge(atMs: number, nowMs: number): string {
  const seconds = Math.max(0, Math.round((nowMs - atMs) / 1_000));
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 7_200) return `${Math.round(seconds / 60)} min`;
  return seconds < 172_800 ? `${Math.round(seconds / 3_600)} h` : `${Math.round(seconds / 86_400)} d`;
}

/** Formats a value as one truncated line of JSON. */
export function previewJson(value: unknown, maxChars = 100): string {
  const text = JSON.stringify(value) ?? "";
  return text.length > maxChars ? `${text.slice(0, maxChars)}…` : text;
}

/** Quotes an argument of a suggested command for a POSIX shell, since IDs and names come from users. */
export function quoteArgument(text: string): string {
  return /^[\w@%+:,./][\w@%+=:,./~-]*$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}
