/** Asks the operator a question, if the command has a terminal. */
import process from "node:process";
import { createInterface } from "node:readline/promises";
import type { Output } from "../output.ts";

export function canAsk(output: Output): boolean {
  return process.stdin.isTTY === true && process.stderr.isTTY === true && !output.isJson;
}

/** Returns the answer in lower case, or "" if there is no terminal or the input ends first. */
export async function ask(output: Output, question: string): Promise<string> {
  if (!canAsk(output)) return "";
  const terminal = createInterface({ input: process.stdin, output: process.stderr });
  const answer = await terminal.question(`${question} `).catch(() => "");
  terminal.close();
  return answer.trim().toLowerCase();
}

export async function askToConfirm(output: Output, question: string): Promise<boolean> {
  return ["y", "yes"].includes(await ask(output, `${question} [y/N]`));
}
