/** Reads files that users write by hand. */
import { readFileSync } from "node:fs";
import { invalid } from "../../../src/errors.ts";
import { redactIfSecret } from "./redact-error-values.ts";

/** The file descriptor of standard input, for `readTextFile`. */
export const standardInput = 0;

/**
 * Returns the text of a UTF-8 file, with LF line endings and no byte order mark.
 *
 * @throws `InvalidArgument` for `field` if the file cannot be read or has another encoding.
 */
export function readTextFile(file: string | typeof standardInput, field = "file"): string {
  const name = file === standardInput ? "standard input" : file;
  let bytes: Uint8Array;
  try {
    bytes = readFileSync(file);
  } catch {
    throw invalid(field, `${redactIfSecret(name)} cannot be read; check the path and file permissions`);
  }
  return decodeText(bytes, name, field).replace(/\r\n?/g, "\n");
}

/** Decodes the file `name` like `readTextFile`, but keeps the line endings. */
export function decodeText(bytes: Uint8Array, name: string, field = "file"): string {
  const problem = `${name} is not in UTF-8; save it as UTF-8 (Windows PowerShell's > and >> write UTF-16)`;
  // UTF-16 without a byte order mark, as in an appended line, is valid UTF-8 with zero bytes.
  if (bytes.includes(0)) throw invalid(field, problem);
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(bytes);
  } catch {
    throw invalid(field, problem);
  }
}

/** Removes indentation, blank lines and byte order marks from PEM text; TLS libraries differ in which they accept. */
export function normalizePem(text: string): string {
  const lines = text.split(/[\r\n]/).map((line) => line.trim());
  return `${lines.filter((line) => line !== "").join("\n")}\n`;
}
