import { Code } from "@connectrpc/connect";
import type { ReactNode } from "react";
import { client, hasCode } from "../../api/client.ts";
import { type Item, type ItemScope, toMs } from "../../api/messages.ts";
import { sendOnce } from "../../api/send-once.ts";
import { ResidencyField, toRunOptions } from "../../components/context-fields.tsx";
import { ActionDialog } from "../../components/dialogs/action-dialog.tsx";
import { type Fields, JsonField, parseJsonObject, TextField } from "../../components/form.tsx";

export interface MemoryLocation {
  readonly scope: Pick<ItemScope, "tenant" | "user" | "zone">;
  readonly prefix: string[];
}

export function NewItem({ scope, prefix }: MemoryLocation): ReactNode {
  const create = ({ labels = "", key, value = "", isSearchable, ...fields }: Fields) => {
    const namespace = [
      ...prefix,
      ...labels
        .split("/")
        .map((label) => label.trim())
        .filter(Boolean),
    ];
    const { context } = toRunOptions(fields);
    const request = { scope, namespace, key, value: parseJsonObject("The value", value), context, ifUpdatedAtMs: 0 };
    return putItem(
      { ...request, reembed: Boolean(isSearchable) },
      `Item ${key} already exists. Edit it, or choose another key.`,
    );
  };
  const title = scope.user ? `New item for ${scope.user}` : "New shared item";
  return (
    <ActionDialog label="New item" tone="primary" title={title} confirm="Create" action={create}>
      <TextField
        label={prefix.length > 0 ? `Namespace below ${prefix.join(" › ")}` : "Namespace"}
        name="labels"
        placeholder="Labels, separated by /"
        required={prefix.length === 0}
      />
      <TextField label="Key" name="key" required />
      <JsonField label="Value" name="value" />
      <ResidencyField />
      <label className="row">
        <input type="checkbox" name="isSearchable" defaultChecked />
        Include in semantic search
      </label>
      <p className="muted">
        The next semantic search in a run embeds the item. Until then, those of remote clients fail if they match it.
      </p>
    </ActionDialog>
  );
}

export function ItemActions({ scope, item }: { scope: MemoryLocation["scope"]; item: Item }): ReactNode {
  const { namespace, key, valueJson, updatedAt, expiresAt } = item;
  const address = { scope, namespace, key };
  const save = ({ value = "", keepEmbedding }: Fields) => {
    const ttlMs = expiresAt && Math.max(1, toMs(expiresAt) - Date.now());
    const request = { ...address, value: parseJsonObject("The value", value), ttlMs, ifUpdatedAtMs: toMs(updatedAt) };
    return putItem(
      { ...request, ...(keepEmbedding ? { keepEmbedding: true } : { reembed: true }) },
      "The item has changed since you opened it. Go back, and edit its current value.",
    );
  };
  return (
    <>
      <ActionDialog label="Edit" title={`Edit ${key}`} confirm="Save item" action={save}>
        <JsonField label="Value" name="value" value={JSON.parse(valueJson)} />
        <p className="muted">
          If the item is in semantic search, your application embeds the new value when it next searches.
        </p>
        <label className="row">
          <input type="checkbox" name="keepEmbedding" />
          Keep the current embedding
        </label>
      </ActionDialog>
      <ActionDialog
        label="Delete"
        tone="danger"
        title={`Delete ${key}?`}
        confirm="Delete item"
        action={() => client.deleteItem(address)}
      >
        <p>This cannot be undone.</p>
      </ActionDialog>
    </>
  );
}

function putItem(request: Parameters<typeof client.putItem>[0], conflictMessage: string): Promise<void> {
  const { scope, namespace, key, value } = request;
  const isStored = async () =>
    (await client.getItem({ scope, namespace, key })).item?.valueJson === JSON.stringify(value);
  return sendOnce({
    identity: ["put-item", scope, namespace, key, value],
    title: "Save a memory item",
    prepare: () => null,
    async send(_keys, isRepeat) {
      await client.putItem(request).catch(async (error: unknown) => {
        if (!hasCode(error, Code.Aborted)) throw error;
        // A repeated request conflicts with its own first copy.
        if (!(isRepeat && (await isStored()))) throw new Error(conflictMessage);
      });
    },
  });
}
