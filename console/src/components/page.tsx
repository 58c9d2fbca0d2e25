/** The building blocks of a page's layout. */
import { type PropsWithChildren, type ReactNode, useEffect, useRef } from "react";

type Titled = PropsWithChildren<{ title: string; note?: ReactNode; actions?: ReactNode }>;

export function Page({ title, note, actions, children }: Titled): ReactNode {
  const heading = useRef<HTMLHeadingElement>(null);
  useEffect(() => {
    document.title = `${title} · agentmatic`;
    // Tells screen readers about the navigation, and lets the keyboard continue after the menu.
    heading.current?.focus();
  }, [title]);
  return (
    <main className="stack">
      <header className="row page-header">
        <h1 ref={heading} tabIndex={-1}>
          {title}
        </h1>
        <span className="muted note">{note}</span>
        {actions && <div className="row">{actions}</div>}
      </header>
      {children}
    </main>
  );
}

/** A `tone` marks a card that needs attention. */
export function Card({ title, note, actions, tone, children }: Titled & { tone?: "warn" }): ReactNode {
  return (
    <section className={tone ? `card toned ${tone}` : "card"}>
      <header className="row">
        <h2>{title}</h2>
        <span className="muted note">{note}</span>
        {actions && <div className="row">{actions}</div>}
      </header>
      {children}
    </section>
  );
}

/** Labelled values, in a card unless `isPlain` is set. Empty ones are left out. */
export function Facts({
  facts,
  isPlain,
}: {
  facts: Readonly<Record<string, ReactNode>>;
  isPlain?: boolean;
}): ReactNode {
  const entries = Object.entries(facts).filter(([, value]) => value);
  if (entries.length === 0) return null;
  return (
    <dl className={isPlain ? "facts plain" : "card facts"}>
      {entries.map(([label, value]) => (
        <div key={label}>
          <dt>{label}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

export function Table({
  first,
  columns,
  children,
}: PropsWithChildren<{ first?: ReactNode; columns: readonly string[] }>): ReactNode {
  return (
    <div className="table-scroller">
      <table>
        <thead>
          <tr>
            {first && <td className="narrow">{first}</td>}
            {columns.map((column) => (
              <th key={column} scope="col">
                {column}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>{children}</tbody>
      </table>
    </div>
  );
}
