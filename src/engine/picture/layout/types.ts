/** The input and output of a layout algorithm. Layouts run top to bottom and are measured in pixels. */

export interface Point {
  readonly x: number;
  readonly y: number;
}

export interface Size {
  readonly width: number;
  readonly height: number;
}

/** An edge between two different nodes, given by their indexes. */
export interface LayoutEdge {
  readonly from: number;
  readonly to: number;
  /** The space to reserve for the label; zero if there is none. */
  readonly label: Size;
}

export interface PlacedEdge {
  /** The points that the edge passes between its source and its target. There is at least one. */
  readonly waypoints: readonly Point[];
  /** The centre of the label, which is one of the waypoints. */
  readonly label: Point;
}

/** Positions in input order. Everything in one row has the same `y`. */
export interface Layout extends Size {
  readonly centres: readonly Point[];
  readonly edges: readonly PlacedEdge[];
}

export const gaps = { node: 36, edge: 16, row: 20 } as const;
