import { mkdir, writeFile } from "node:fs/promises";

/** Creates ./.agentmatic, hidden from Git and from other users, and returns the URL of a SQLite database in it. */
export async function createDefaultSqliteStore(file: string): Promise<string> {
  const isNew = await mkdir(".agentmatic", { recursive: true, mode: 0o700 });
  if (isNew) await writeFile(".agentmatic/.gitignore", "*\n");
  return `sqlite:./.agentmatic/${file}`;
}
