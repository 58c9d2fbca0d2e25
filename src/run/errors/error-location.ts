/**
 * Says where an error happened, in the terms of its reader. A workflow is compiled to a graph with one node, but its author has
 * written neither, so its messages name only the workflow and the task.
 *
 * Code that has only a name, such as a coordinator, quotes that name without a noun, or says "workflow or graph".
 */

/** The part of a plan that a message needs. */
interface Definition {
  readonly name: string;
  readonly functional?: boolean | undefined;
}

const maxNodesInError = 5;
const leadingLocation = /^(?:graph ".*?", node ".*?"|workflow ".*?")(?:, task ".*?")*: /;
/** Releases before 0.8 stored `graph "ship", node "ship"` for what is now `workflow "ship"`. */
const workflowInAnyRelease = /\b(?:graph|workflow) ("[^"]*")(?:, node \1)?/g;

/** Returns `workflow "ship"`, or for a graph `graph "mail", node "send"`. Several `nodes` are alternatives. */
export function describeLocation({ name, functional }: Definition, nodes: readonly string[] = []): string {
  if (functional) return `workflow "${name}"`;
  const names = nodes.slice(0, maxNodesInError).map((node) => `"${node}"`);
  if (nodes.length > maxNodesInError) names.push("…");
  return names.length === 0 ? `graph "${name}"` : `graph "${name}", node ${names.join(" or ")}`;
}

/** Removes the start of a stored message that says where it was thrown. */
export function removeLocation(message: string): string {
  return message.replace(leadingLocation, "");
}

/** Makes the messages that different releases have stored for one failure equal. */
export function normalizeLocations(message: string): string {
  return message.replace(workflowInAnyRelease, "$1");
}
