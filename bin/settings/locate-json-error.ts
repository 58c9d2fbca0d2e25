const whitespace = /[ \t\r\n]*/y;
const string = /"[ !#-[\]-\uffff]*(?:\\(?:["\\/bfnrt]|u[\da-fA-F]{4})[ !#-[\]-\uffff]*)*"/y;
const literal = /true|false|null|-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?/y;

/**
 * Returns "line L, column C" of the first token that breaks the grammar of RFC 8259, for a text that `JSON.parse` has refused.
 * The parser's own message is no substitute: it often has no position, and it quotes the text, which may hold secrets.
 */
export function locateJsonError(text: string): string {
  let offset = 0;

  function match(pattern: RegExp): boolean {
    pattern.lastIndex = offset;
    const isMatch = pattern.test(text);
    if (isMatch) offset = pattern.lastIndex;
    return isMatch;
  }

  const readToken = (pattern: RegExp) => match(whitespace) && match(pattern);
  const readMember = () => readToken(string) && readToken(/:/y) && readValue();

  function readItems(readItem: () => boolean, end: RegExp): boolean {
    if (readToken(end)) return true;
    while (readItem()) if (!readToken(/,/y)) return readToken(end);
    return false;
  }

  function readValue(): boolean {
    if (readToken(/\{/y)) return readItems(readMember, /\}/y);
    if (readToken(/\[/y)) return readItems(readValue, /\]/y);
    return readToken(string) || readToken(literal);
  }

  readValue();
  match(whitespace);
  const lines = text.slice(0, offset).split("\n");
  return `line ${lines.length}, column ${lines.at(-1)!.length + 1}`;
}
