// Writes the generated pages of docs/reference, and llms.txt. test/integration/docs/reference.test.ts fails if they are out of date.
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { root } from "./command.ts";
import { generateReference } from "./reference/generate-reference.ts";
import { llmsIndex } from "./reference/llms-index.ts";

for (const [name, text] of Object.entries(generateReference())) writeFileSync(join(root, "docs/reference", name), text);
writeFileSync(join(root, "llms.txt"), llmsIndex());
