/**
 * Keeps the credentials in tool results out of a turn's UI stream, which is stored. The page then gets the same output as in a replay.
 * An `experimental_transform` cannot do this, because `toModelOutput` would get its copy instead of the original.
 */
import { overrideMethods } from "../../../../util/override-methods.ts";
import type { StreamPart } from "../../durable/call-protocol.ts";
import type { Fields } from "../../durable/fields.ts";
import { withoutCredentials } from "../../durable/private-outputs.ts";

export function hideCredentials(stream: ReadableStream<StreamPart>): ReadableStream<StreamPart> {
  const transform = (part: StreamPart, controller: TransformStreamDefaultController<StreamPart>) =>
    controller.enqueue(part.type === "tool-result" ? { ...part, output: withoutCredentials(part.output) } : part);
  return stream.pipeThrough(new TransformStream({ transform }));
}

/** Returns the view of a `streamText` result that the SDK's UI helpers read. Version 6 names the stream `fullStream`. */
export function resultForPage<Result extends object>(result: Result): Result {
  const read = (name: string) => hideCredentials((result as Fields)[name] as ReadableStream<StreamPart>);
  return overrideMethods<object, Result>(result, {
    get stream() {
      return read("stream");
    },
    get fullStream() {
      return read("fullStream");
    },
  });
}
