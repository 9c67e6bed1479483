/** The default theme, with Mermaid diagrams. */
import { type Theme, useData } from "vitepress";
import DefaultTheme from "vitepress/theme";
import { defineComponent, h, onMounted, ref, watch } from "vue";
import "./tables.css";

let drawings = 0;

/** Returns a diagram as SVG. Mermaid is large, so only a page with a diagram loads it. */
async function draw(source: string, isDark: boolean): Promise<string> {
  const { default: mermaid } = await import("mermaid");
  mermaid.initialize({ startOnLoad: false, theme: isDark ? "dark" : "default" });
  // A horizontal flowchart would shrink to the width of the text, and be too small to read.
  const fitted = source.replace("flowchart LR", "flowchart TD");
  return (await mermaid.render(`diagram-${drawings++}`, fitted)).svg;
}

const MermaidDiagram = defineComponent({
  props: { source: { type: String, required: true } },
  setup(props) {
    const { isDark } = useData();
    const svg = ref("");
    const redraw = async () => {
      svg.value = await draw(props.source, isDark.value);
    };
    onMounted(redraw);
    watch(isDark, redraw);
    return () => h("div", { class: "diagram", innerHTML: svg.value });
  },
});

export default {
  extends: DefaultTheme,
  enhanceApp({ app }) {
    app.component("MermaidDiagram", MermaidDiagram);
  },
} satisfies Theme;
