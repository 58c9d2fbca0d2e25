/** Indexes a draft's outgoing edges by node, so that compiling a large graph scans the edges only once. */

import type { Branch, Join } from "../execution-plan.ts";
import type { Draft, EdgeDraft } from "./graph-draft.ts";

export interface Adjacency {
  /** Plain edges, in the order in which they were added. */
  readonly edges: ReadonlyMap<string, readonly string[]>;
  readonly branches: ReadonlyMap<string, readonly Branch[]>;
  readonly joins: readonly Join[];
  /** The indexes in `joins` for each source node. */
  readonly joinsFrom: ReadonlyMap<string, readonly number[]>;
}

export function buildAdjacency({ edges, branches }: Draft): Adjacency {
  const plain = new Map<string, string[]>();
  const joins = new Map<string, Join>();
  for (const edge of edges) {
    if (edge.from.length === 1) add(plain, edge.from[0]!, edge.to);
    else {
      const join = joinOf(edge);
      // A join that was added twice counts once.
      if (!joins.has(join.key)) joins.set(join.key, join);
    }
  }
  const conditional = new Map<string, Branch[]>();
  for (const { from, ...branch } of branches) add(conditional, from, branch);
  const list = [...joins.values()];
  const joinsFrom = new Map<string, number[]>();
  list.forEach(({ sources }, index) => {
    for (const source of sources) add(joinsFrom, source, index);
  });
  return { edges: plain, branches: conditional, joins: list, joinsFrom };
}

function joinOf({ from, to }: EdgeDraft): Join {
  const sources = [...from].sort();
  return { sources, target: to, key: `${sources.map(escapeName).join("+")}>${escapeName(to)}` };
}

/** Escapes the separators of join keys, so that node names cannot cause collisions. */
function escapeName(name: string): string {
  return name.replace(/[%+>]/g, (sign) => encodeURIComponent(sign));
}

function add<T>(map: Map<string, T[]>, from: string, value: T): void {
  const list = map.get(from);
  if (list) list.push(value);
  else map.set(from, [value]);
}
