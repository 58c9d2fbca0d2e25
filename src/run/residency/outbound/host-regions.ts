/** The table that says in which region each host processes the data sent to it. */
import { invalid } from "../../../errors.ts";
import { isRegionName } from "../../../util/region-names.ts";
import { isObject } from "../../request/field-validators.ts";
import { globalEndpoints } from "./provider-routing.ts";
import { namesOfHost, portOf } from "./socket-url.ts";

/** Maps `host`, `host:port` or `*.domain` to a region or a zone. A value such as `us:transfer` approves transfers to that host. */
export type HostRegionTable = Readonly<Record<string, string>>;

const hostPattern = /^(\*\.)?(\[[\da-f:.]+\]|[^\s*/:@?#\\"'`“”‘’{}(),;&+]+)(:[1-9]\d{0,4})?$/i;

export const transferSuffix = ":transfer";

export class HostRegions {
  readonly #regions: Map<string, string> = new Map();
  readonly #transfers: Set<string> = new Set();

  /** Takes a table, or text such as `llm.example.eu=eu,*.internal=eu-west-1`. Throws `InvalidArgument`. */
  constructor(table: HostRegionTable | string, field: string) {
    if (typeof table !== "string" && !isObject(table)) throw invalid(field, "must map hosts to regions");
    const entries = typeof table === "string" ? splitEntries(table) : Object.entries(table);
    for (const [index, [host, value, extra]] of entries.entries()) {
      const isTransfer = typeof value === "string" && value.endsWith(transferSuffix);
      const region = isTransfer ? value.slice(0, -transferSuffix.length) : value;
      const key = normalizeHost(host ?? "");
      // The entry is not quoted, because a pasted URL may hold credentials.
      if (key === undefined || typeof region !== "string" || !isRegionName(region) || extra !== undefined)
        throw invalid(
          field,
          `entry ${index + 1} must be a host without scheme or path, and its region, as in llm.example.eu=eu or crm.example.com=us${transferSuffix}`,
        );
      if (this.#regions.has(key)) throw invalid(field, `"${key}" is listed twice`);
      this.#regions.set(key, region);
      if (isTransfer) this.#transfers.add(key);
    }
  }

  get regions(): readonly string[] {
    return [...new Set(this.#regions.values())];
  }

  /** Each host as URLs spell it, with its region. */
  get entries(): readonly (readonly [host: string, region: string])[] {
    return [...this.#regions];
  }

  /** The hosts among `entries` to which any run may send data, whatever its rule. */
  get transfers(): ReadonlySet<string> {
    return this.#transfers;
  }

  regionOf(url: URL): string | undefined {
    return this.#regions.get(this.#findEntry(url) ?? "");
  }

  isApprovedTransfer(url: URL): boolean {
    return this.#transfers.size > 0 && this.#transfers.has(this.#findEntry(url) ?? "");
  }

  /** Returns the most specific entry. One without a port covers all ports. */
  #findEntry(url: URL): string | undefined {
    const hostname = hostnameOf(url);
    const labels = hostname.split(".");
    const port = portOf(url);
    const maxSkipped = globalEndpoints.has(hostname) ? 0 : labels.length - 1;
    for (let skipped = 0; skipped <= maxSkipped; skipped++) {
      const names = skipped > 0 ? [`*.${labels.slice(skipped).join(".")}`] : namesOfHost(hostname);
      const key = [...names.map((name) => `${name}:${port}`), ...names].find((each) => this.#regions.has(each));
      if (key !== undefined) return key;
    }
    return undefined;
  }
}

function splitEntries(text: string): string[][] {
  const entries = text.split(/[,;\n]/).filter((entry) => entry.trim() !== "");
  return entries.map((entry) => entry.split("=").map((part) => part.trim()));
}

/** Spells a host as URLs do: in lower case and Punycode. */
function normalizeHost(host: string): string | undefined {
  const [, wildcard = "", name, port = ""] = hostPattern.exec(host) ?? [];
  const url = name && URL.parse(`https://${name}${port}`);
  return url ? wildcard + hostnameOf(url) + port : undefined;
}

function hostnameOf({ hostname }: URL): string {
  return hostname.replace(/\.$/, "");
}
