/** Stacked time series, drawn as an SVG that is readable on light and dark pages. */

export interface Plot {
  readonly panels: readonly { readonly title: string; readonly points: readonly Point[] }[];
  /** The time range to shade. */
  readonly marked: { readonly from: number; readonly to: number; readonly title: string };
  /** The unit of the time axis. */
  readonly unit: string;
}

interface Point {
  readonly x: number;
  readonly y: number;
}

const [width, height, left, top, gap] = [720, 110, 48, 40, 34];
const ticks = 9;

export function plot({ panels, marked, unit }: Plot): string {
  const end = Math.max(...panels.flatMap(({ points }) => points.map(({ x }) => x)));
  const at = (x: number) => round(left + (x / end) * (width - left - 16));
  const total = top + panels.length * (height + gap) + 8;
  const bottom = total - gap - 8;
  const shade = `<rect x="${at(marked.from)}" y="${top - 14}" width="${round(at(marked.to) - at(marked.from))}" height="${bottom - top + 14}" fill="#e8eef7"/>`;
  const body = panels.map(({ title, points }, index) => {
    const base = top + index * (height + gap) + height;
    const maxY = ceiling(Math.max(...points.map(({ y }) => y)));
    const line = points.map(({ x, y }) => `${at(x)},${round(base - (y / maxY) * (height - 18))}`).join(" ");
    return [
      `<text x="${left}" y="${base - height + 10}" font-weight="600">${title}</text>`,
      `<text x="${left - 6}" y="${base - height + 22}" text-anchor="end">${maxY}</text>`,
      `<text x="${left - 6}" y="${base + 4}" text-anchor="end">0</text>`,
      `<path d="M${left} ${base}H${width - 16}" stroke="#999"/>`,
      `<polyline points="${line}" fill="none" stroke="#1f5fae" stroke-width="2"/>`,
    ].join("\n");
  });
  const times = Array.from({ length: ticks + 1 }, (_, index) => Math.round((end * index) / ticks));
  const axis = times.map((time) => `<text x="${at(time)}" y="${bottom + 16}" text-anchor="middle">${time}</text>`);
  return `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${width} ${total}" font-family="system-ui, sans-serif" font-size="11" role="img">
<title>${panels.map(({ title }) => title).join("; ")}; by ${unit}</title>
<rect width="${width}" height="${total}" fill="#fff"/>
${shade}
<text x="${at(marked.from) + 6}" y="${top - 18}">${marked.title}</text>
${body.join("\n")}
${axis.join("\n")}
<text x="${width - 16}" y="${bottom + 30}" text-anchor="end">${unit}</text>
</svg>
`;
}

/** Rounds up to an axis maximum such as 10, 15, 20 or 250. */
function ceiling(value: number): number {
  const power = 10 ** Math.floor(Math.log10(Math.max(1, value)));
  return Math.ceil((value / power) * 2) * (power / 2);
}

function round(value: number): number {
  return Math.round(value * 10) / 10;
}
