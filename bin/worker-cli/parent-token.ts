import process from "node:process";
import { tokenAccess } from "../../src/run/auth/bearer-tokens.ts";
import { type Access, actions } from "../../src/run/auth/grant.ts";

/** `agentmatic serve` and `agentmatic dev` set this variable for the workers that they start. */
export const parentTokenVariable = "AGENTMATIC_PARENT_TOKEN";

/** Returns access for the parent alone, if there is one. Removes the variable, so that subprocesses do not inherit it. */
export function takeParentAccess(): Access | undefined {
  const token = process.env[parentTokenVariable];
  delete process.env[parentTokenVariable];
  return token ? tokenAccess([{ subject: "parent", token, actions }]) : undefined;
}
