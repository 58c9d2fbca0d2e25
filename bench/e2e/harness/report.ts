/** One table row, by column title. */
export type Row = Readonly<Record<string, string | number>>;

export function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}

export function percentile(values: readonly number[], percent: number): number {
  return Float64Array.from(values).sort()[Math.ceil((values.length * percent) / 100) - 1]!;
}

/** Combines the samples of one row into the median of each numeric column, and adds the range of the CPU time. */
export function medianRow(samples: readonly Row[]): Row {
  const row: Record<string, string | number> = {};
  for (const [column, first] of Object.entries(samples[0]!)) {
    const values = samples.map((sample) => Number(sample[column]));
    row[column] = typeof first === "number" ? percentile(values, 50) : first;
    if (column === "CPU ms" && samples.length > 1)
      row.range = `${formatCell(Math.min(...values))} to ${formatCell(Math.max(...values))}`;
  }
  return row;
}

/**
 * Adds each row's CPU time as a multiple of its peer's, if that was measured. The column `peer` names another system with the same case and
 * number of users, or another case of the same system.
 */
export function addRatios(rows: readonly Row[]): Row[] {
  return rows.map(({ peer, ...row }) => {
    const isPeer = ({ system, case: name, users }: Row) =>
      system === row.system ? name === peer : system === peer && name === row.case && users === row.users;
    const baseMs = peer && rows.find(isPeer)?.["CPU ms"];
    return baseMs ? { ...row, ratio: `${(Number(row["CPU ms"]) / Number(baseMs)).toFixed(2)} × ${peer}` } : row;
  });
}

/** Adds each row's CPU time, or else its allocation, as a multiple of that of the system with the same name and `suffix`. */
export function addReleaseRatios(rows: readonly Row[], suffix: string): Row[] {
  return rows.map((row) => {
    const earlier = rows.find(
      (other) =>
        other.system === `${row.system}${suffix}` &&
        other.case === row.case &&
        other.users === row.users &&
        other.size === row.size,
    );
    const column = "CPU ms" in row ? "CPU ms" : "KiB allocated";
    if (!earlier?.[column]) return row;
    return { ...row, [`against${suffix}`]: `${(Number(row[column]) / Number(earlier[column])).toFixed(2)} ×` };
  });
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
