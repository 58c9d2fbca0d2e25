/** The contexts that have streamed a durable agent. The agent stores its tool calls itself, so a turn may show them. */
export const streamingContexts: WeakSet<object> = new WeakSet();
