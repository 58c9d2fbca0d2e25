// Downloads the models that `npm run test:models` runs.
import { execFileSync } from "node:child_process";
import { copyFileSync, existsSync, mkdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { root } from "../command.ts";
import { findPython } from "./python.ts";

const script = join(root, "tools/models/download_models.py");
const folder = join(root, "tools/models/root/models");
const stamp = join(folder, ".script");

/** Returns the folder of GGUF files if the current script has written them. */
export function findModels(): string | undefined {
  return existsSync(stamp) && readFileSync(stamp).equals(readFileSync(script)) ? folder : undefined;
}

export function installModels(): void {
  if (findModels()) return;
  console.error("Downloading 360 MB of models from Hugging Face");
  mkdirSync(folder, { recursive: true });
  execFileSync(findPython("models")!, [script, folder], { stdio: "pipe" });
  copyFileSync(script, stamp);
}
