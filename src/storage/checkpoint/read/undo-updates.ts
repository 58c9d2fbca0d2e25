/** An update that undoes a run names the checkpoint that it replaces, so that it cannot undo a later run too. */

import type { RunSpec } from "../../../run/run-record.ts";
import { readProperty } from "../../../util/read-property.ts";
import { decodeValue } from "../codec/state-codec.ts";

/** Returns undefined unless the run is such an update. */
export function undoneCheckpointOf({ kind, input }: RunSpec): unknown {
  return kind === "update" ? readProperty(decodeValue(input), "ifCheckpointId") : undefined;
}
