/** Tracks the node names of a chained builder in its type. The properties named here do not exist at run time. */
import type { END, START } from "../execution-plan.ts";

/** The parameter is unused, so that builders with different nodes stay assignable to each other. */
export interface NameSet<_Names> {
  readonly "~nameSet"?: true;
}

/** Added to a builder's type by `addNode`. An intersection keeps the first of these identical signatures. */
export interface WithNodes<Names> {
  "~nodes"?(): NameSet<Names>;
}

/** Names that are not literals are not tracked. */
export type AddNodes<Builder, Name> = (string extends Name ? unknown : WithNodes<NodeNames<Builder> | Name>) & Builder;

/** The names of the nodes that were added to a builder in one chain of calls. */
export type NodeNames<Builder> = "~nodes" extends keyof Builder
  ? NonNullable<Builder["~nodes"]> extends () => NameSet<infer Names>
    ? Names & string
    : never
  : never;

/** Editors complete the known names. Others are allowed, because an edge may precede its nodes. */
export type EdgeEnd<Builder> = NodeNames<Builder> | (string & {});

type Source<Builder> = NodeNames<Builder> | typeof START;
type Target<Builder> = NodeNames<Builder> | typeof END;

/** A view of a builder whose nodes are complete, so that its edges accept only their names. */
export type CheckedEdges<Builder, Path> = Pick<Builder, keyof Builder & ("compile" | "plan")> & {
  addEdge(from: Source<Builder> | readonly Source<Builder>[], to: Target<Builder>): CheckedEdges<Builder, Path>;
  addConditionalEdges(
    from: Source<Builder>,
    path: Path,
    targets?: readonly Target<Builder>[] | Readonly<Record<string, Target<Builder>>>,
  ): CheckedEdges<Builder, Path>;
};
