/**
 * The console's files by path, gzipped and in base64. The build fills this in, because bundlers and compilers follow
 * imports but leave other files behind. It is empty when running from source.
 */
export const embeddedFiles: Readonly<Record<string, string>> = {};
