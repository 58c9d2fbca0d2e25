import { useData } from "vitepress";
import { defineComponent, h, onMounted, ref, useId, watch } from "vue";

/** Draws a `mermaid` code block in the browser, which loads the library only for pages that have one. */
export const MermaidDiagram = defineComponent(
  (props: { source: string }) => {
    const { isDark } = useData();
    const svg = ref("");
    const id = `diagram-${useId()}`;
    const draw = async () => {
      const { default: mermaid } = await import("mermaid");
      // A diagram that shrank to a phone's width could not be read.
      const flowchart = { useMaxWidth: false };
      mermaid.initialize({ startOnLoad: false, theme: isDark.value ? "dark" : "neutral", flowchart });
      svg.value = (await mermaid.render(`${id}-${isDark.value}`, props.source)).svg;
    };
    onMounted(() => watch(isDark, draw, { immediate: true }));
    return () => (svg.value ? h("figure", { class: "diagram", innerHTML: svg.value }) : h("pre", props.source));
  },
  { props: ["source"] },
);
