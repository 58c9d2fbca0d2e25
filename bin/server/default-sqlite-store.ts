import { mkdir, writeFile } from "node:fs/promises";
import { readDefaultRule, regionFromEnvironment } from "../../src/run/residency/environment-settings.ts";

/** Creates ./.agentmatic, hidden from Git and from other users, and returns the URL of a SQLite database in it. */
export async function createDefaultSqliteStore(
  file: string,
  { region = regionFromEnvironment(), residency }: { region?: string; residency?: string } = {},
): Promise<string> {
  const isNew = await mkdir(".agentmatic", { recursive: true, mode: 0o700 });
  if (isNew) await writeFile(".agentmatic/.gitignore", "*\n");
  // The file is in this machine's region. That is stated only if a rule needs it, because an existing file may have none.
  const query = region && readDefaultRule(residency) ? `?region=${encodeURIComponent(region)}` : "";
  return `sqlite:./.agentmatic/${file}${query}`;
}
