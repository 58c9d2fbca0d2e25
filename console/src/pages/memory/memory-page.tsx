import { useQuery } from "@tanstack/react-query";
import type { ReactNode } from "react";
import { client } from "../../api/client.ts";
import { toMs } from "../../api/messages.ts";
import { usePermissions } from "../../api/queries.ts";
import { parseFilter, parseJsonOrText, withFields } from "../../components/form.tsx";
import { JsonView } from "../../components/json-view.tsx";
import { Card, Page } from "../../components/page.tsx";
import { Empty, QueryView } from "../../components/query-view.tsx";
import { Pager } from "../../components/search-controls.tsx";
import { formatTime } from "../../format.ts";
import { href, setParams, useRoute } from "../../router.ts";
import { ItemActions, type MemoryLocation, NewItem } from "./item-actions.tsx";

/** An item can be megabytes. */
const itemsPerPage = 20;
const namespacesPerPage = 50;
const filters = { user: "User", tenant: "Tenant", zone: "Zone", filter: "Value: field=value" };

/** Browses the long-term store. Listing scans it, so nothing here is polled. */
export function MemoryPage(): ReactNode {
  const { params } = useRoute();
  const { isTenant } = usePermissions();
  const { tenant, user, zone, namespace } = params;
  // A label may contain any character except a control character.
  const location = { scope: { tenant, user, zone }, prefix: namespace?.split("\n") ?? [] };
  return (
    <Page
      title="Memory"
      note={user ? `The private items of ${user}, and shared items` : "Shared items. Enter a user to see private ones"}
      actions={<NewItem {...location} />}
    >
      <search>
        <form className="row" onSubmit={withFields((fields) => setParams({ ...fields, after: "", skip: "" }))}>
          {Object.entries(filters)
            .filter(([name]) => name !== "tenant" || !isTenant)
            .map(([name, label]) => (
              <input
                key={`${name} ${params[name]}`}
                name={name}
                aria-label={label}
                placeholder={label}
                defaultValue={params[name]}
                pattern={name === "filter" ? ".+=.*" : undefined}
              />
            ))}
          <button type="submit">Search</button>
        </form>
      </search>
      <div className="split">
        <Namespaces {...location} />
        <Items {...location} />
      </div>
    </Page>
  );
}

function Namespaces({ scope, prefix }: MemoryLocation): ReactNode {
  const { params } = useRoute();
  const offset = Number(params.skip ?? 0);
  const request = { scope, prefix, maxDepth: prefix.length + 1, offset, limit: namespacesPerPage + 1 };
  const query = useQuery({
    queryKey: ["namespaces", request],
    queryFn: ({ signal }) => client.listNamespaces(request, { signal }),
  });
  const link = (labels: readonly string[]) => (
    <a
      key={labels.join("\n")}
      href={href("memory", { ...params, namespace: labels.join("\n"), after: "", skip: "" })}
      aria-current={labels.length === prefix.length}
      style={{ paddingLeft: 14 * (labels.length + 1) }}
    >
      {labels.at(-1) ?? "All namespaces"}
    </a>
  );
  return (
    <Card title="Namespaces">
      <nav className="choices" aria-label="Namespaces">
        {link([])}
        {prefix.map((_label, index) => link(prefix.slice(0, index + 1)))}
        <QueryView query={query}>
          {({ namespaces }) => (
            <>
              {namespaces
                .slice(0, namespacesPerPage)
                .map(({ labels }) => labels.length > prefix.length && link(labels))}
              {namespaces.length > namespacesPerPage && (
                <a href={href("memory", { ...params, skip: String(offset + namespacesPerPage) })}>More…</a>
              )}
            </>
          )}
        </QueryView>
      </nav>
    </Card>
  );
}

function Items({ scope, prefix }: MemoryLocation): ReactNode {
  const { filter, after } = useRoute().params;
  const request = { scope, prefix, offset: Number(after ?? 0), limit: itemsPerPage + 1 };
  const query = useQuery({
    queryKey: ["items", request, filter],
    queryFn: ({ signal }) =>
      client.searchItems({ ...request, filter: parseFilter(filter, parseJsonOrText) }, { signal }),
  });
  return (
    <div className="stack">
      <QueryView query={query}>
        {({ items }) =>
          items.length === 0 ? (
            <div className="card">
              <Empty title="No items">Change the filters, or save an item with ctx.store.</Empty>
            </div>
          ) : (
            items.slice(0, itemsPerPage).map((item) => (
              <Card
                key={[...item.namespace, item.key].join("\n")}
                title={item.key}
                note={item.namespace.join(" › ")}
                actions={<ItemActions scope={scope} item={item} />}
              >
                <div className="stack padded">
                  <JsonView value={JSON.parse(item.valueJson)} />
                  <small className="muted">
                    Updated {formatTime(toMs(item.updatedAt))}
                    {item.expiresAt && ` · Expires ${formatTime(toMs(item.expiresAt))}`}
                  </small>
                </div>
              </Card>
            ))
          )
        }
      </QueryView>
      <Pager next={query.data?.items[itemsPerPage] ? String(request.offset + itemsPerPage) : ""} />
    </div>
  );
}
