/**
 * Finds the URL that a model, embedding or MCP client sends to, so that the host table can supply its region. The
 * libraries have no common API for this. A client that is not recognized has no region, which every rule excludes.
 */
import { readProperty } from "../../../util/read-property.ts";
import { mayTransferTo, outboundSettings } from "./outbound-settings.ts";
import { routedZoneOfModel, routedZoneOfUrl } from "./provider-routing.ts";

/** Where clients keep their connection settings: the AI SDK, LangChain (three spellings) and the MCP SDK. */
const containers = ["config", "configuration", "clientConfig", "client_options", "transport"];
const urlField = /^_?url$|(base|api|server)_?url$|endpoint$/i;

/** Returns undefined unless the client's settings name exactly one host. */
export function findClientEndpoint(client: unknown): URL | undefined {
  const urls = [client, ...containers.map((name) => readProperty(client, name))]
    .flatMap((settings) => Object.entries(settings ?? {}))
    .flatMap(([field, value]) => (urlField.test(field) ? (readUrl(value) ?? []) : []));
  return urls.every(({ origin }) => origin === urls[0]!.origin) ? urls[0] : undefined;
}

export function findClientRegion(client: unknown): string | undefined {
  const url = findClientEndpoint(client);
  return url && outboundSettings().hosts.regionOf(url);
}

/** Whether the client's host is an approved transfer. The outbound guard then checks and records each request. */
export function isTransferClient(client: unknown): boolean {
  return mayTransferTo(findClientEndpoint(client));
}

/** Returns the zone, or `global`, over which a model's provider spreads its calls, whichever region receives them. */
export function findRoutedZone(model: { readonly modelId: string }): string | undefined {
  const url = findClientEndpoint(model);
  return routedZoneOfModel(model.modelId) ?? (url && routedZoneOfUrl(url));
}

function readUrl(value: unknown): URL | undefined {
  try {
    // AI SDK providers keep a function that builds each request's URL.
    const url = new URL(typeof value === "function" ? value({ path: "/", modelId: "" }) : value);
    return url.host === "" ? undefined : url;
  } catch {
    return undefined;
  }
}
