/** MinHash fingerprints. Two texts that share 90 % of their phrases have a band in common 99 times in 100. */

const bandCount = 8;
const hashesPerBand = 8;
const wordsPerPhrase = 5;
/** A shorter text may be little more than a mailing list's footer. */
const minWords = 100;

/** Returns the text's bands, or none if it is too short to compare. */
export function fingerprint(text: string): string[] {
  const visible = text.replace(/<[^<>]*>|&\w+;/g, " ");
  const words = visible.toLowerCase().match(/[a-z]{2,}/g) ?? [];
  if (words.length < minWords) return [];
  const phrases = words.slice(wordsPerPhrase - 1).map((_, at) => hash(words.slice(at, at + wordsPerPhrase).join(" ")));
  return Array.from({ length: bandCount }, (_, band) => {
    const minima = Array.from({ length: hashesPerBand }, (_, row) => minimum(phrases, hash(`${band}.${row}`)));
    return `${band}:${hash(minima.join()).toString(36)}`;
  });
}

/** Puts each item in the group of an earlier one that shares a band. Returns the largest group first. */
export function groupSimilar<Item extends { readonly bands: readonly string[] }>(items: readonly Item[]): Item[][] {
  const groups = new Map<string, Item[]>();
  for (const item of items) {
    const group = item.bands.map((band) => groups.get(band)).find(Boolean) ?? [];
    group.push(item);
    for (const band of item.bands) if (!groups.has(band)) groups.set(band, group);
  }
  return [...new Set(groups.values())].filter(({ length }) => length > 1).sort((a, b) => b.length - a.length);
}

function minimum(values: readonly number[], seed: number): number {
  return values.reduce((least, value) => Math.min(least, Math.imul(value ^ seed, 0x9e3779b1)), 2 ** 31);
}

/** 32-bit FNV-1a. */
function hash(text: string): number {
  let value = 0x811c9dc5;
  for (let at = 0; at < text.length; at++) value = Math.imul(value ^ text.charCodeAt(at), 0x01000193);
  return value >>> 0;
}
