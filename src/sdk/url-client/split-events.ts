export interface EventReader {
  /** Returns the next whole event with its closing blank line, or undefined at the end. A partial event is dropped. */
  next(): Promise<string | undefined>;
  cancel(): void;
}

/** Splits a response of our own server, whose lines end with LF, into server-sent events. */
export function splitEvents({ body }: Response): EventReader {
  const reader = body?.getReader();
  const decoder = new TextDecoder();
  let buffer = "";
  return {
    async next() {
      for (let searched = 0; ; ) {
        const end = buffer.indexOf("\n\n", searched);
        if (end >= 0) {
          const event = buffer.slice(0, end + 2);
          buffer = buffer.slice(end + 2);
          return event;
        }
        searched = buffer.length - 1;
        const chunk = await reader?.read();
        if (!chunk || chunk.done) return undefined;
        buffer += decoder.decode(chunk.value, { stream: true });
      }
    },
    cancel: () => void reader?.cancel().catch(() => undefined),
  };
}
