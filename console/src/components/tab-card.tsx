import * as Tabs from "@radix-ui/react-tabs";
import type { ReactNode } from "react";
import { setParams, useRoute } from "../router.ts";

/** A card with a tab for each panel that has content. The selected tab is part of the URL. */
export function TabCard({ panels }: { panels: Readonly<Record<string, ReactNode>> }): ReactNode {
  const { tab } = useRoute().params;
  const names = Object.keys(panels).filter((name) => panels[name]);
  return (
    <Tabs.Root
      className="card"
      value={names.map(toId).find((id) => id === tab) ?? toId(names[0])}
      onValueChange={(name) => setParams({ tab: name })}
    >
      <Tabs.List className="tabs">
        {names.map((name) => (
          <Tabs.Trigger key={name} value={toId(name)}>
            {name}
          </Tabs.Trigger>
        ))}
      </Tabs.List>
      {names.map((name) => (
        <Tabs.Content key={name} value={toId(name)}>
          {panels[name]}
        </Tabs.Content>
      ))}
    </Tabs.Root>
  );
}

/** A tab's value becomes part of an element ID, which cannot contain spaces. */
function toId(name = ""): string {
  return name.replaceAll(" ", "-");
}
