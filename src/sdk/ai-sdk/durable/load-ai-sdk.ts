/** Loads the optional `ai` package on first use. */
import { AgentmaticError } from "../../../errors.ts";

export type AiSdk = typeof import("ai");

export const supportedVersions = "7.1.1 or a later 7.x";

let sdk: AiSdk | undefined;

/** Throws `FailedPrecondition` if the package is not installed. */
export async function loadAiSdk(): Promise<AiSdk> {
  // Bundlers accept a missing package only inside `try`, and `chatHandler` must build without it.
  try {
    sdk ??= await import("ai");
    return sdk;
  } catch (cause) {
    const text = `durable: cannot load the package "ai". Install version ${supportedVersions}.`;
    throw new AgentmaticError("FailedPrecondition", text, { cause });
  }
}
