/** Decides which failures count as the same. A group is computed from the decrypted error and never stored, so erasure needs no step for it. */

import { type ErrorValue, shortenText } from "../../errors.ts";
import { removeQuotedValues } from "../../util/secrets/remove-quoted-values.ts";
import { hashJson } from "../request/metadata.ts";
import { normalizeLocations } from "./error-location.ts";

const maxComparedChars = 2_000;
const word = /[\p{L}\d_@+-]+(?:\.[\p{L}\d_@+-]+)*/gu;
/**
 * Matches the status of an HTTP, SMTP or FTP response, which is the only number in a message that puts failures into different groups.
 * It starts the message or follows a word that announces it. A number before a plural or a unit is a count, as in "returned 450 rows".
 */
const statusInText =
  /(?:^|\b(?:https?(?:\/[\d.]+)?|smtp|ftp|status|(?:status_?)?code|error|response|(?:failed|rejected|refused) with|(?:returned|responded|answered|replied|said|says|got|received)(?: with)?)\W{1,3})([45]\d\d)\b(?![.,]\d| (?:of|[kmg]b|[a-z]*[^\Wsiua]s)\b)/i;

/** Errors of one node and task share a group if their messages differ only in words with a digit or an `@`. */
export function errorGroupOf(error: ErrorValue): string {
  const { code, details, cause } = error;
  const message = normalizeLocations(failureMessageOf(error));
  const pattern = message.replace(word, (text) => (/[\d@]/.test(text) ? "#" : text));
  const status = cause?.status ?? statusInText.exec(message)?.[1];
  const origin = [code, details?.node, details?.task, cause?.name, cause?.code, status];
  return hashJson([...origin.map((part) => String(part ?? "")), pattern], 16);
}

export function failureMessageOf({ cause, message }: ErrorValue): string {
  return shortenText(removeQuotedValues(cause?.message || message), maxComparedChars);
}
