/** One table row, by column title. */
export type Row = Readonly<Record<string, string | number>>;

export function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}

export function percentile(values: readonly number[], percent: number): number {
  return Float64Array.from(values).sort()[Math.ceil((values.length * percent) / 100) - 1]!;
}

/** Combines the samples of one row into the median of each numeric column. */
export function medianRow(samples: readonly Row[]): Row {
  const medianOf = (column: string) =>
    percentile(
      samples.map((row) => Number(row[column])),
      50,
    );
  return Object.fromEntries(
    Object.entries(samples[0]!).map(([column, value]) => [
      column,
      typeof value === "number" ? medianOf(column) : value,
    ]),
  );
}

export function markdownTable(rows: readonly Row[]): string {
  const columns = [...new Set(rows.flatMap(Object.keys))];
  const lines = [
    columns,
    columns.map(() => "---"),
    ...rows.map((row) => columns.map((column) => formatCell(row[column]))),
  ];
  return lines.map((cells) => `| ${cells.join(" | ")} |`).join("\n");
}

function formatCell(value: string | number = ""): string {
  return typeof value === "string" ? value : value.toLocaleString("en-US", { maximumSignificantDigits: 3 });
}
