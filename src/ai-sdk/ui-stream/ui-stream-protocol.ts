/** What the server and `reconnectingFetch` share. Browsers load this module, so it must import nothing. */

/** A chunk of the AI SDK's UI message stream, version 1. */
export interface UIChunk {
  readonly type: string;
  readonly [field: string]: unknown;
}

/** Marks a client that resumes by itself. Its streams have an event ID before the first step and after each one. */
export const reconnectHeader = "x-agentmatic-reconnect";
export const doneEvent = "data: [DONE]\n\n";

export function formatChunk(chunk: UIChunk, id?: string): string {
  return `data: ${JSON.stringify(chunk)}\n${id === undefined ? "" : `id: ${id}\n`}\n`;
}
