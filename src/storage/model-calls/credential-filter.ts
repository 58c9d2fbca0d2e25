/** Removes credentials from the settings of a model call, and from provider messages that quote them. */

import { isObject } from "../../run/request/field-validators.ts";
import type { Json } from "../../run/request/json-types.ts";
import { redactedMarker } from "../../run/telemetry/tracing/content-recorder.ts";
import { findClientKeys, findEnvironmentKeys, keyName, removeKeys } from "../../util/secrets/client-keys.ts";

const secretName =
  /(key|token|auth|headers|cookies?|^env)$|secret|passw|passphrase|authorization|authentication|credential|api_?key|connection_?string|jwt|bearer/i;
/** The names inside a JSON Schema are those of a tool's arguments. */
const schemaName = /^(parameters|\w*schema)$/i;
const url = /\b((?:https?|wss?):\/\/)(?:[^\s/@]*@)?([^\s/?#"']*)([^\s"']*)/gi;
/** A key that the client does not reveal can only be recognized by its shape or its label. */
const keyLike = /\bsk-[\w*.-]+|(?<=\bBearer |api[ _-]?key(?: provided)?(?:: ?|=))\S+/gi;
const longWord = /[\w+/=-]{24,}/g;
/** A shorter header value, such as a version number, is not searched for in messages, because it would match ordinary text. */
const minSecretChars = 8;
/** If a message mentions credentials and the key is unknown, any of its words could be the key. */
const aboutCredentials =
  /(?<![a-z])(api.?)?keys?\b|credential|secret|passw|authori[sz]|authenticat|bearer|(invalid|bad|unknown|expired|access|auth).token\b/i;
const lettersAndDigits = /(?=[\w-]*[a-z])(?=[\w-]*\d)\w[\w-]{4,}/gi;

/** Whether a field's name suggests that it holds a credential. */
export function isSecretName(name: string): boolean {
  return secretName.test(name);
}

export class CredentialFilter {
  readonly #secrets: Set<string> = new Set();
  #knowsClientKey = false;

  /** Adds the keys that a model's client reveals, and those in the environment, to the values that messages must not quote. */
  addClientKeys(client: unknown): void {
    const keys = findClientKeys(client);
    this.#knowsClientKey = keys.length > 0;
    for (const key of [...keys, ...findEnvironmentKeys()]) this.#secrets.add(key);
  }

  /** Replaces every string below a name such as `apiKey` or `headers`, and keeps only the origin of a URL setting. */
  filterSettings(value: Json, name = "", isSecret = false): Json {
    if (typeof value === "string") {
      if (!isSecret) return /(ur[li]|endpoint)s?$/i.test(name) ? keepOrigins(value) : value;
      const words = value.split(" ");
      for (const word of words) if (word.length >= minSecretChars) this.#secrets.add(word);
      if (keyName.test(name) && words.at(-1)) this.#secrets.add(words.at(-1)!);
      return redactedMarker;
    }
    if (Array.isArray(value)) return value.map((item) => this.filterSettings(item, name, isSecret));
    if (!isObject(value) || (!isSecret && schemaName.test(name) && "type" in value)) return value;
    return Object.fromEntries(
      Object.entries(value).map(([key, item]) => [
        key,
        this.filterSettings(item as Json, key, isSecret || isSecretName(key)),
      ]),
    );
  }

  /**
   * Returns a failed call's message without credentials, or undefined if none of it is safe. LangChain models and wrapped
   * AI SDK models do not reveal their key, so their messages lose everything that could be one.
   */
  filterError(message: string, model: string): string | undefined {
    const text = this.filterMessage(message);
    if (this.#knowsClientKey) return text;
    if (aboutCredentials.test(message)) return undefined;
    return text.replace(lettersAndDigits, (word) => (model.includes(word) ? word : redactedMarker));
  }

  /** Removes the values found so far, and anything else that looks like a key. */
  filterMessage(message: string): string {
    return keepOrigins(removeKeys(message, this.#secrets))
      .replace(keyLike, redactedMarker)
      .replace(longWord, (word) => (looksRandom(word) ? redactedMarker : word));
  }
}

/** Hosted MCP servers often have their key in the path. */
function keepOrigins(text: string): string {
  return text.replace(url, (_, scheme, host, rest) => scheme + host + (rest.length > 1 ? `/${redactedMarker}` : rest));
}

/** Model names are long too, but consist of short words. */
function looksRandom(word: string): boolean {
  return /\d/.test(word) && /[a-z\d]{12}/i.test(word);
}
