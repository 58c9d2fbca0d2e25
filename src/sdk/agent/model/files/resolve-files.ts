/** Converts the files in a prompt to a form that a particular model accepts. */
import type { LanguageModelV4Prompt } from "@ai-sdk/provider";
import type { NodeContext } from "../../../../engine/graph/nodes/node-context.ts";
import { AgentmaticError, invalid } from "../../../../errors.ts";
import { loadSdkUtilities } from "../../load-ai-sdk-utilities.ts";
import type { LanguageModel } from "../ai-sdk-version-adapter.ts";
import { type FileOrText, type FilePart, listFiles, omittedFileNote, replaceFiles } from "./message-files.ts";

/**
 * Fetches a file whose URL the model cannot read itself. URLs come from users and tools, so restrict the hosts and the
 * size. The result of the AI SDK's `createDownload()` has this type.
 */
export type Download = (
  request: { readonly url: URL; readonly abortSignal: AbortSignal },
  context: NodeContext,
) => PromiseLike<{ readonly data: Uint8Array; readonly mediaType?: string | undefined }>;

interface FileOptions {
  readonly model: LanguageModel;
  readonly download?: Download | undefined;
}

/**
 * Decodes `data:` URLs, and passes URLs that the model does not support to `download`. An unusable file fails the turn
 * in which the user sent it. In later turns and in tool results, a note takes its place.
 *
 * @throws `InvalidArgument` if the user's new message has a malformed or unsupported URL.
 */
export async function resolveFiles(
  prompt: LanguageModelV4Prompt,
  options: FileOptions,
  context: NodeContext,
): Promise<LanguageModelV4Prompt> {
  const resolved = new Map<FilePart, FileOrText>();
  for (const message of prompt) {
    for (const file of listFiles(message)) {
      try {
        resolved.set(file, await correctImageType(await resolveUrl(file, options, context)));
      } catch (thrown) {
        if (context.signal.aborted || (message.role === "user" && message === prompt.at(-1))) throw thrown;
        const { code } = AgentmaticError.from(thrown);
        context.ports.logger?.log("warn", "Omitted an unusable file from a prompt", { runId: context.runId, code });
      }
    }
  }
  return prompt.map((message) => replaceFiles(message, (file) => resolved.get(file) ?? omittedFileNote(file)));
}

async function resolveUrl(file: FilePart, { model, download }: FileOptions, context: NodeContext): Promise<FilePart> {
  const { data, mediaType } = file;
  if (data.type === "data" && typeof data.data === "string" && data.data.startsWith("data:")) {
    return decodeDataUrl(file, new URL(data.data));
  }
  if (data.type !== "url") return file;
  const url = new URL(data.url);
  if (url.protocol === "data:") return decodeDataUrl(file, url);
  const { isUrlSupported, isFullMediaType } = await loadSdkUtilities();
  const supportedUrls = (await model.supportedUrls) ?? {};
  // Generic providers declare no URLs because they do not know their server, which may well accept them.
  const isUndeclared = !download && Object.keys(supportedUrls).length === 0;
  if (isUndeclared || isUrlSupported({ mediaType, url: url.href, supportedUrls })) {
    return { ...file, data: { ...data, url } };
  }
  if (!download) {
    const fix = "send the file's data, or set the agent's download option";
    throw invalid("messages", `model "${model.modelId}" cannot read ${mediaType} from this URL; ${fix}`);
  }
  const fetched = await download({ url, abortSignal: context.signal }, context);
  return {
    ...file,
    mediaType: isFullMediaType(mediaType) ? mediaType : (fetched.mediaType ?? mediaType),
    data: { type: "data", data: fetched.data },
  };
}

/** Converts a base64 or percent-encoded data URL (RFC 2397) to inline data. */
function decodeDataUrl(file: FilePart, { href }: URL): FilePart {
  const comma = href.indexOf(",");
  if (comma < 0) throw invalid("messages", "a file's data: URL has no comma before its content");
  const [mediaType, ...parameters] = href.slice("data:".length, comma).toLowerCase().split(";");
  const body = href
    .slice(comma + 1)
    .replace(/%([0-9a-f]{2})/gi, (_escape, hex: string) => String.fromCharCode(Number.parseInt(hex, 16)));
  const data = parameters.includes("base64") ? body : btoa(body);
  return { ...file, mediaType: mediaType || file.mediaType, data: { type: "data", data } };
}

/** Providers reject an image whose declared type differs from its content, such as a JPEG named `photo.png`. */
async function correctImageType(file: FilePart): Promise<FilePart> {
  if (file.data.type !== "data" || !file.mediaType.startsWith("image")) return file;
  const { detectMediaType } = await loadSdkUtilities();
  return { ...file, mediaType: detectMediaType({ data: file.data.data, topLevelType: "image" }) ?? file.mediaType };
}
