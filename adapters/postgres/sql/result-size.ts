/** Describes the results that can be large. The server knows a value's length without reading the value. */

/** The most that one statement timeout must cover. Bytes travel as hex, so 2 s are enough at 9 Mbit/s. */
export const bytesPerTimeout: number = 1024 * 1024;

/** Reads leave a larger input out of its run's record. See `LargeInputs`. */
export const maxInlineInputBytes: number = 128 * 1024;

/** A claim returns a thread's messages only up to this total size. */
export const maxInlineMailBytes: number = 8 * 1024;

export interface ResultSize {
  /** An expression for the size of one row. */
  readonly rowBytes: string;
  /** An aggregate expression for the run that the result belongs to. */
  readonly runId: string;
}

/** Covers checkpoints and commits, whose part 0 has the run ID in `c`. The constant stands for a row's IDs and path. */
export const checkpointSize: ResultSize = {
  rowBytes: "100 + length(written) + coalesce(length(body), 0)",
  runId: "max(c) FILTER (WHERE part = 0)",
};

export const runSize: ResultSize = { rowBytes: "length(spec) + coalesce(length(input), 0)", runId: "$1::text" };

export const mailSize: ResultSize = { rowBytes: "length(key) + length(data)", runId: "NULL::text" };

export const runListSize: ResultSize = { ...runSize, runId: "NULL::text" };
