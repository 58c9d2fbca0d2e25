// Only type checkers and bundlers read this file. A browser cannot import a package by its name without an inline import map,
// which a Content-Security-Policy would block, so `src/page.ts` serves the package's own code in its place.
export { connectChat } from "agentmatic/ai-sdk/client";
