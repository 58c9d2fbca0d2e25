/** Reads files that users write by hand, whichever editor or shell saved them. */
import { readFileSync } from "node:fs";

/**
 * Returns a file's text with LF line endings and no byte order mark. Reads UTF-8, and UTF-16 with a byte order mark,
 * which is what `>` writes in Windows PowerShell. Throws the file system's error.
 */
export function readTextFile(path: string): string {
  const bytes = readFileSync(path);
  const mark = bytes.toString("hex", 0, 2);
  const encoding = mark === "fffe" ? "utf-16le" : mark === "feff" ? "utf-16be" : "utf-8";
  return new TextDecoder(encoding).decode(bytes).replace(/\r\n?/g, "\n");
}

/** Removes indentation, blank lines and byte order marks from PEM text; TLS libraries differ in which they accept. */
export function normalizePem(text: string): string {
  const lines = text.split(/[\r\n]/).map((line) => line.trim());
  return `${lines.filter((line) => line !== "").join("\n")}\n`;
}
