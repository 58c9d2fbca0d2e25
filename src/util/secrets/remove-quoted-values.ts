/**
 * Where database libraries quote rows and parameters in a message. The first group of each pattern stays. A value can contain any
 * delimiter, so each pattern extends to the last possible end. None matches its own replacement.
 */
const quotedValues: readonly RegExp[] = [
  // Drizzle
  /(\nparams: )(?!\[values omitted\]).+/s,
  // Prisma prints the call's arguments before the reason.
  /(` invocation\b.{0,4000}?)\{\S*\n(?:.*\n *\S*\}\S*(?=\n\n)|.*)/s,
  // Postgres
  /(Failing row contains |\bKey \(.{1,400}?\)=)\((?:.*\)(?=\.| already exists| is | conflicts)|.*)/s,
  /(invalid input (?:syntax|value) for [^:]{1,100}: )\\?".*/s,
  // MySQL
  /(Duplicate entry )'(?:.*'(?= for key)|.*)/s,
  // MongoDB
  /( dup key: )\{.*/s,
];

/** Removes the rows and query parameters that a message quotes. */
export function removeQuotedValues(message: string): string {
  return quotedValues.reduce((text, pattern) => text.replace(pattern, "$1[values omitted]"), message);
}
