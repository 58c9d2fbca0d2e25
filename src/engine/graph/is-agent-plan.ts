import type { Plan } from "./execution-plan.ts";

/** Whether the graph keeps an agent's conversation. Unlike `plan.agent`, this also holds for every stand-in of a deployed agent. */
export function isAgentPlan({ channels }: Plan): boolean {
  return channels.get("messages")?.keepsFinished === true;
}
