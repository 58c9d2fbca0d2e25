/** Reads structured stack traces. A runtime without V8's API (https://v8.dev/docs/stack-trace-api) gives no frames. */

export interface RuntimeFrame {
  getFunctionName(): string | null;
  getFileName(): string | null | undefined;
  getLineNumber(): number | null;
  getColumnNumber(): number | null;
  getEnclosingLineNumber?(): number | null;
  getEnclosingColumnNumber?(): number | null;
  getScriptHash?(): string | null;
  isAsync?(): boolean;
  getPromiseIndex?(): number | null;
}

/** The runtime builds the frames only when they are first read, which is the expensive part. */
export function captureTrace(frameLimit: number): Error {
  return withErrorSetting("stackTraceLimit", frameLimit, () => new Error());
}

/**
 * Returns the frames up to the start of the node or task. The text of a trace would not do, because source map tools leave out
 * which frames are suspended.
 */
export function readFrames(trace: Error): readonly RuntimeFrame[] {
  const keepFrames = (_error: Error, frames: unknown) => frames;
  const stack: unknown = withErrorSetting("prepareStackTrace", keepFrames, () => trace.stack);
  const frames: RuntimeFrame[] = Array.isArray(stack) ? stack : [];
  const start = frames.findIndex((frame) => frame.getFunctionName() === "runSuspendable");
  return frames
    .slice(0, start < 0 ? undefined : start)
    .filter((frame) => !/^(node|ext):/.test(frame.getFileName() ?? ""));
}

/** Lists the members of `Promise.all`, `allSettled` or `any` that a trace passes through, innermost first. */
export function branchOf(frames: readonly RuntimeFrame[]): string {
  return frames
    .flatMap((frame) => frame.getPromiseIndex?.() ?? [])
    .map((index) => `/${index}`)
    .join("");
}

function withErrorSetting<T>(name: string, value: unknown, run: () => T): T {
  const before: unknown = Reflect.get(Error, name);
  Reflect.set(Error, name, value);
  try {
    return run();
  } finally {
    Reflect.set(Error, name, before);
  }
}
