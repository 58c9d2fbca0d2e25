/** Copies the data that an error carries: the service's answer, within limits, and without the request and its credentials. */

import { readExactNumber } from "../../../util/exact-number.ts";
import { readProperty } from "../../../util/read-property.ts";
import { findEnvironmentKeys, keyName, removeLikelyKeys } from "../../../util/secrets/client-keys.ts";
import { isCredential, isPublicName } from "../../../util/secrets/credential-names.ts";
import { isObject, isPlainObject } from "../../request/field-validators.ts";
import { errorTag } from "./restore-error.ts";

type Fields = Record<string, unknown>;

/** The limits that an error shares with all the errors inside it. */
export interface CopyBudget {
  chars: number;
  errors: number;
  /** The errors and objects that enclose the value being copied. */
  readonly parents: object[];
  readonly environmentKeys: readonly string[];
}

const maxMemberChars = 65_536;
const maxTotalChars = 1_048_576;
/** Text of this length is kept although the total is used up, so that no error loses its `code`. */
const minTextChars = 256;
const maxDepth = 64;
export const maxNestedErrors = 100;

/** The fields in which clients keep the request or their settings. After a failed login, ioredis has the password in `command`. */
const requestName =
  /^(?:req|request(?:Options|Headers|Body\w*)?|rawHeaders|config|options|parameters|auth|credentials|env|client|connection|command|spawnargs)$/;
/** Inside these members, the names above belong to the service, as in `issues[0].options`. */
const answerName = /^(?:data|body|payload|issues|errors)$/;
/** A code such as `AUTH001` looks like a key, but programs compare it. */
const identifierName = /(?:code|type|name|^id|_id|-id|requestId)$/i;
const urlPassword = /(?<=:\/\/[^\s/:@]{0,256}:)[^\s/@]+(?=@)/g;
const urlCredential = /(?<=[?&][\w.-]{0,64}(?:key|token|secret|password|signature|credential|sig)=)[^\s&#"']+/gi;

export function createCopyBudget(): CopyBudget {
  return { chars: maxTotalChars, errors: maxNestedErrors, parents: [], environmentKeys: findEnvironmentKeys() };
}

/** Copies the members of one error. */
export class ErrorDataCopier {
  /** Set once data has been left out that is neither a request nor a credential. */
  hasLostData = false;
  readonly #budget: CopyBudget;
  readonly #status: number | undefined;
  readonly #storeError: (error: Error) => object;
  /** The value of `budget.chars` at which the current member is too large. */
  #floor = 0;

  constructor(budget: CopyBudget, status: number | undefined, storeError: (error: Error) => object) {
    this.#budget = budget;
    this.#status = status;
    this.#storeError = storeError;
  }

  /** Never throws. Long text is cut, and an object that is too large is emptied. Returns undefined if nothing can be kept. */
  copyMember(name: string, value: unknown): unknown {
    const budget = this.#budget;
    const { chars, errors } = budget;
    const depth = budget.parents.length;
    const limit = Math.max(minTextChars, Math.min(maxMemberChars, chars));
    // An error has limits for its own members.
    this.#floor = Number.NEGATIVE_INFINITY;
    try {
      if (typeof value === "string") this.hasLostData ||= value.length > limit;
      else if (!(value instanceof Error)) this.#floor = chars - limit;
      const copy = this.#copy(name, typeof value === "string" ? value.slice(0, limit) : value, false);
      return typeof copy === "string" ? copy.slice(0, limit) : copy;
    } catch {
      // The member is too large, or one of its getters has thrown.
      Object.assign(budget, { chars, errors });
      budget.parents.length = depth;
      this.hasLostData = true;
      return isArray(value) ? [] : {};
    }
  }

  #copy(name: string, value: unknown, isInAnswer: boolean): unknown {
    if (typeof value === "function" || typeof value === "symbol" || isSecret(name, value)) return undefined;
    this.#spend(name.length + 4 + (typeof value === "string" ? value.length : 0));
    // mysql2 and Sequelize attach the failed statement, with its values filled in.
    if (typeof value === "string") return name === "sql" && !isInAnswer ? "" : this.#redact(name, value);
    if (typeof value !== "object" || value === null) return value;
    if (value instanceof Date) return new Date(value);
    const { parents } = this.#budget;
    if (parents.includes(value) || parents.length >= maxDepth) return undefined;
    if (value instanceof Error) return this.#copyError(value);
    if (!isInAnswer && isRequest(name, value)) return copyShape(value);
    parents.push(value);
    const copy = this.#copyObject(name, value, isInAnswer || answerName.test(name));
    parents.pop();
    return copy;
  }

  #copyError(error: Error): Fields | undefined {
    if (this.#budget.errors-- <= 0) return undefined;
    const { chars } = this.#budget;
    const stored = this.#storeError(error);
    this.#floor -= chars - this.#budget.chars;
    return { [errorTag]: stored };
  }

  #copyObject(name: string, value: object, isInAnswer: boolean): unknown {
    // An instance inside data is emptied instead of left out, so that reading its members does not throw.
    const copyItem = (key: string, item: unknown) =>
      this.#copy(key, item, isInAnswer) ?? (typeof item === "object" && item !== null ? {} : keepNull(item));
    if (Array.isArray(value)) return Array.from(value, (item) => copyItem("", item));
    const entries = /headers$/i.test(name) ? listHeaders(value) : isPlainObject(value) && Object.entries(value);
    if (!entries) return this.#copyInstance(name, value);
    const kept = entries.filter(([key, item]) => key !== errorTag && !isSecret(key, item));
    return Object.fromEntries(
      kept.map(([key, item]) => [key, copyItem(key, item)]).filter(([, item]) => item !== undefined),
    );
  }

  /** An instance may be a client, so it is kept only if it is one value, as a decimal or an ObjectId is. */
  #copyInstance(name: string, value: object): unknown {
    const toJson = ArrayBuffer.isView(value) ? undefined : readProperty(value, "toJSON");
    const json: unknown = readExactNumber(value) ?? (typeof toJson === "function" ? toJson.call(value) : undefined);
    if (typeof json === "string" || typeof json === "number") return this.#copy(name, json, false);
    this.hasLostData = true;
    return undefined;
  }

  #spend(chars: number): void {
    this.#budget.chars -= chars;
    if (this.#budget.chars < this.#floor) throw new RangeError("The member is too large");
  }

  /** A server may quote the key that it has refused. */
  #redact(name: string, text: string): string {
    const status = identifierName.test(name) ? undefined : this.#status;
    const withoutKeys = removeLikelyKeys(text, { status }, this.#budget.environmentKeys);
    if (!withoutKeys.includes("/")) return withoutKeys;
    return withoutKeys.replace(urlPassword, "[redacted]").replace(urlCredential, "[redacted]");
  }
}

/** A request keeps its objects without any value, so that reading `config.headers.accept` does not throw. */
export function copyShape(value: object): object {
  if (Array.isArray(value)) return [];
  const names = Object.keys(value).filter((name) => isPublicName(name) && isObject(readProperty(value, name)));
  return Object.fromEntries(names.map((name) => [name, {}]));
}

function isRequest(name: string, value: object): boolean {
  if (requestName.test(name) || !isPublicName(name)) return true;
  const has = (type: string, ...keys: string[]) => keys.some((key) => typeof readProperty(value, key) === type);
  return (
    has("object", "headers") && has("string", "method", "url", "baseURL") && !has("number", "status", "statusCode")
  );
}

function isSecret(name: string, value: unknown): boolean {
  return isCredential(name, value) || /^(?:set-)?cookies?$/i.test(name);
}

/** Reads a record, the `Headers` of `fetch` and those of axios. Services name their key's header freely. */
function listHeaders(headers: object): [string, unknown][] {
  const entries = headers instanceof Headers ? [...headers] : Object.entries(headers);
  return entries.filter(([name]) => /idempotency/i.test(name) || !(keyName.test(name) || /auth$/i.test(name)));
}

function keepNull(value: unknown): null | undefined {
  return value === null ? null : undefined;
}

/** `Array.isArray` throws for a revoked proxy. */
function isArray(value: unknown): boolean {
  return readProperty(value, "constructor") === Array;
}
