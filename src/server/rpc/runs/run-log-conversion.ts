/** Converts a run's log. Fields travel as JSON text, which keeps the order of their keys. */

import { create } from "@bufbuild/protobuf";
import type { LogLine, RunLog } from "../../../run/api/run-log-api.ts";
import * as wire from "../gen/agentmatic/v1/service_pb.ts";

export function logToWire({ lines, ...log }: RunLog): wire.GetLogResponse {
  const toWire = ({ fields, ...line }: LogLine) => ({ ...line, fieldsJson: JSON.stringify(fields) });
  return create(wire.GetLogResponseSchema, { ...log, lines: lines.map(toWire) });
}

export function logFromWire({ lines, dropped, cursor, hasEnded }: wire.GetLogResponse): RunLog {
  return { lines: lines.map(lineFromWire), dropped, cursor, hasEnded };
}

function lineFromWire({ $typeName: _name, $unknown: _unknown, fieldsJson, ...line }: wire.LogLine): LogLine {
  return { ...(line as LogLine), ...(fieldsJson && { fields: JSON.parse(fieldsJson) }) };
}
