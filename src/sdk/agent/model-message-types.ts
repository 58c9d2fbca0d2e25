/**
 * The shapes of the AI SDK's messages, which are validated at run time. Its own declarations do not compile with
 * `exactOptionalPropertyTypes`, so public types must not import them.
 */
import type { ChannelSpec, UpdateFor } from "../../engine/graph/state/channels.ts";

type Part = { readonly type: string };

export interface ModelMessage {
  readonly role: "system" | "user" | "assistant" | "tool";
  // The second form admits the further fields of an object literal, and the first admits the SDK's interfaces.
  readonly content: string | readonly (Part | (Part & Readonly<Record<string, unknown>>))[];
  readonly providerOptions?: object | undefined;
}

/** The input of a prebuilt agent's graph: a state update, or the AI SDK's messages. */
export type AgentGraphInput<Channels extends ChannelSpec> =
  | UpdateFor<Channels>
  | { readonly messages: readonly ModelMessage[] };

/** Base64 text, bytes, a URL or a provider's reference. */
type FileData = string | object;

export interface FilePart {
  readonly type: "file";
  readonly data: FileData;
  readonly mediaType: string;
  readonly filename?: string | undefined;
  readonly providerOptions?: object | undefined;
}

export interface ImagePart {
  readonly type: "image";
  readonly image: FileData;
  readonly mediaType?: string | undefined;
  readonly providerOptions?: object | undefined;
}
