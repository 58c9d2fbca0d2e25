/** Escapes LangGraph namespaces, so that `prune` does not mistake part of one for a checkpoint ID. */
import { invalid } from "../../../errors.ts";

/** For example, `node:task|other` is stored as `node:/=task|other:/`. */
export function encodeNamespace(ns: unknown): string {
  if (ns === undefined || ns === "") return "";
  if (typeof ns !== "string") throw invalid("checkpoint_ns", `must be a string, got ${typeof ns}`);
  return ns.split("|").map(encodeSegment).join("|");
}

export function decodeNamespace(stored: string): string {
  return stored === "" ? "" : stored.split("|").map(decodeSegment).join("|");
}

function encodeSegment(part: string): string {
  const at = part.indexOf(":");
  if (at < 0) return `${part}:/`;
  return `${part.slice(0, at)}:/=${part
    .slice(at + 1)
    .replaceAll("%", "%25")
    .replaceAll("/", "%2F")}`;
}

function decodeSegment(stored: string): string {
  const at = stored.indexOf(":/");
  const name = stored.slice(0, at);
  const rest = stored.slice(at + 2);
  return rest === "" ? name : `${name}:${rest.slice(1).replaceAll("%2F", "/").replaceAll("%25", "%")}`;
}
