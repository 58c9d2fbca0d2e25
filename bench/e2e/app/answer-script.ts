/** The scripted answer that every system's mock model streams. The script travels in the first line of the question. */
import { randomBytes } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";

export interface AnswerScript {
  readonly tokens: number;
  readonly tokenLength: number;
  readonly intervalMs: number;
  /** Whether the model calls a tool before it answers. */
  readonly callsTool: boolean;
  /** Makes that call write a file of this length. */
  readonly fileLength?: number;
}

/** Starts every token and occurs nowhere else, so that the client can count tokens however they were merged. */
export const tokenMarker = "^";

/** Returns text that does not compress well. */
export function randomText(length: number): string {
  return randomBytes(length).toString("base64url").slice(0, length);
}

export function writeQuestion(script: AnswerScript, length: number): string {
  return `${JSON.stringify(script)}\n`.padEnd(length, randomText(length));
}

export function readScript(question: string): AnswerScript {
  return JSON.parse(question.slice(0, question.indexOf("\n")));
}

/** Yields tokens on a fixed schedule, like a remote model: a slow consumer finds several waiting. */
export async function* streamTokens({ tokens, tokenLength, intervalMs }: AnswerScript): AsyncGenerator<string> {
  const text = randomText(tokens * tokenLength);
  let dueMs = performance.now();
  for (let offset = 0; offset < text.length; offset += tokenLength) {
    dueMs += intervalMs;
    if (dueMs - performance.now() >= 1) await sleep(dueMs - performance.now());
    yield tokenMarker + text.slice(offset + 1, offset + tokenLength);
  }
}
