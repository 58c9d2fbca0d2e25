import { isUtf8 } from "node:buffer";
import PostalMime, { type Address, type Email } from "postal-mime";
import { htmlToText } from "./html.ts";

/** A parsed email. Every field has a size limit, so that checkpoints stay small. */
export interface ParsedMail {
  readonly from: { readonly name: string; readonly address: string };
  readonly to: readonly string[];
  readonly subject: string;
  /** ISO 8601, or null if the date is missing or invalid. */
  readonly date: string | null;
  /** The mailing list it came through, or null. */
  readonly list: string | null;
  readonly reply: boolean;
  /** The plain text part, or else the text of the HTML part. At most `MAX_TEXT` characters. */
  readonly text: string;
  readonly links: readonly string[];
  readonly htmlOnly: boolean;
  /** Attachment metadata, without the contents. */
  readonly attachments: readonly Attachment[];
  /** Format problems found while parsing. Most spam in the corpus has some. */
  readonly defects: readonly string[];
}

export interface Attachment {
  readonly name: string;
  readonly type: string;
  readonly bytes: number;
}

export const MAX_RAW: number = 256 * 1024;
export const MAX_TEXT: number = 8_000;
const MAX_HTML = 64 * 1024;
const MAX_FIELD = 300;
const MAX_LIST = 20;
const MAX_NESTING = 20;
const MAX_HEADERS = 64 * 1024;

/**
 * Parses an email from a string with one character per byte. It never throws: invalid MIME is treated as plain text and
 * reported in `defects`.
 */
export async function parseMail(raw: string): Promise<ParsedMail> {
  const defects: string[] = [];
  const bytes = inUtf8(withoutEnvelope(raw.length > MAX_RAW ? raw.slice(0, MAX_RAW) : raw), defects);
  if (raw.length > MAX_RAW) defects.push(`cut to ${MAX_RAW} bytes`);
  const mail = await readMime(bytes, defects);
  const body = readBody(mail, defects);
  const header = (name: string) => mail.headers.find((each) => each.key === name)?.value;
  if (mail.from === undefined) defects.push("no sender");
  if (mail.subject === undefined) defects.push("no subject");
  return {
    from: firstMailbox(mail.from),
    to: (mail.to ?? []).slice(0, MAX_LIST).map((each) => cut(firstMailbox(each).address)),
    subject: cut(mail.subject ?? ""),
    date: readDate(mail.date, defects),
    list: listName(header("list-id") ?? header("x-mailing-list") ?? header("mailing-list")),
    reply: mail.inReplyTo !== undefined || /^\s*re\s*:/i.test(mail.subject ?? ""),
    ...body,
    attachments: attachments(mail),
    defects,
  };
}

/** Removes the mbox separator line, `From sender date`, which is not a header. */
function withoutEnvelope(raw: string): string {
  return raw.startsWith("From ") ? raw.slice(raw.indexOf("\n") + 1) : raw;
}

/** Without a declared charset, assumes UTF-8 if valid, or else windows-1252, which was common in the corpus's era. */
function inUtf8(raw: string, defects: string[]): Uint8Array {
  const bytes = Buffer.from(raw, "latin1");
  if (isUtf8(bytes) || /charset\s*=/i.test(raw)) return bytes;
  defects.push("no charset");
  return Buffer.from(new TextDecoder("windows-1252").decode(bytes), "utf8");
}

async function readMime(bytes: Uint8Array, defects: string[]): Promise<Email> {
  try {
    return await PostalMime.parse(bytes, { maxNestingDepth: MAX_NESTING, maxHeadersSize: MAX_HEADERS });
  } catch (error) {
    defects.push(`MIME unreadable: ${cut(error instanceof Error ? error.message : String(error))}`);
    return { headers: [], headerLines: [], attachments: [], text: new TextDecoder().decode(bytes) };
  }
}

function readBody(mail: Email, defects: string[]): Pick<ParsedMail, "text" | "links" | "htmlOnly"> {
  const plain = mail.text?.trim() ?? "";
  const html = mail.html === undefined ? undefined : htmlToText(mail.html.slice(0, MAX_HTML));
  // Some senders label HTML as plain text.
  const mislabelled = html === undefined && /^\s*<(?:!doctype|html|head|body|table|center|font)\b/i.test(plain);
  const read = mislabelled ? htmlToText(plain.slice(0, MAX_HTML)) : html;
  if (mislabelled) defects.push("HTML labelled as plain text");
  const htmlOnly = mislabelled || (plain === "" && read !== undefined);
  const text = htmlOnly ? (read?.text ?? "") : plain;
  if (text === "") defects.push("no text");
  return { text: text.slice(0, MAX_TEXT), links: (read?.links ?? []).slice(0, MAX_LIST).map(cut), htmlOnly };
}

function firstMailbox(address: Address | undefined): { name: string; address: string } {
  const box = address?.group === undefined ? address : address.group[0];
  return { name: cut(box?.name ?? address?.name ?? ""), address: cut(box?.address ?? "").toLowerCase() };
}

function readDate(date: string | undefined, defects: string[]): string | null {
  const time = date === undefined ? Number.NaN : Date.parse(date);
  if (!Number.isNaN(time)) return new Date(time).toISOString();
  defects.push(date === undefined ? "no date" : "unreadable date");
  return null;
}

function listName(value: string | undefined): string | null {
  if (value === undefined) return null;
  return cut(/<([^>]+)>/.exec(value)?.[1] ?? /[\w.+-]+@[\w.-]+/.exec(value)?.[0] ?? value.trim());
}

function attachments(mail: Email): Attachment[] {
  return mail.attachments.slice(0, MAX_LIST).map((each) => ({
    name: cut(each.filename ?? ""),
    type: cut(each.mimeType),
    bytes: typeof each.content === "string" ? each.content.length : each.content.byteLength,
  }));
}

function cut(text: string): string {
  return text.length > MAX_FIELD ? text.slice(0, MAX_FIELD) : text;
}
