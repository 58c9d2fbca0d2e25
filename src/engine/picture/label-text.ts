/** Sanitizes, measures, truncates and escapes label text without a DOM. */

const segments = new Intl.Segmenter("en", { granularity: "grapheme" });
/** Characters that take two monospace columns: East Asian wide forms and emoji. */
const wide =
  /[\u1100-\u115f\u2e80-\u303e\u3041-\ua4cf\uac00-\ud7a3\uf900-\ufaff\ufe30-\ufe6f\uff00-\uff60\uffe0-\uffe6]|\p{Extended_Pictographic}|\p{Regional_Indicator}/u;
/** Characters that XML 1.0 forbids (section 2.2), lone surrogates, and bidirectional control characters. */
const unsafeCharacters =
  /[^\t\n\r\u0020-\ud7ff\ue000-\ufffd\u{10000}-\u{10ffff}]|[\u007f-\u009f\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069]/gu;

/** Replaces control characters and collapses whitespace. */
export function sanitize(text: string): string {
  return text.replace(unsafeCharacters, "\ufffd").replace(/\s+/gu, " ");
}

/** Sanitizes the text and truncates it to `maxColumns`, ending with an ellipsis if it was cut. */
export function shorten(text: string, maxColumns: number): string {
  // A column takes only a few UTF-16 units, so a huge name need not be scanned in full.
  const start = sanitize(text.slice(0, maxColumns * 16));
  let columns = 0;
  let prefix = "";
  for (const { segment } of segments.segment(start)) {
    columns += wide.test(segment) ? 2 : 1;
    if (columns > maxColumns) return `${makeRoomForEllipsis(prefix, maxColumns)}…`;
    prefix += segment;
  }
  return prefix.length < start.length || text.length > maxColumns * 16 ? `${prefix}…` : prefix;
}

/** Returns the width of the text in monospace columns. */
export function columnsOf(text: string): number {
  let columns = 0;
  for (const { segment } of segments.segment(text)) columns += wide.test(segment) ? 2 : 1;
  return columns;
}

export function escapeXml(text: string): string {
  return text.replace(/[&<>"']/g, (char) => `&#${char.charCodeAt(0)};`);
}

function makeRoomForEllipsis(text: string, maxColumns: number): string {
  return columnsOf(text) < maxColumns
    ? text
    : [...segments.segment(text)]
        .slice(0, -1)
        .map((s) => s.segment)
        .join("");
}
