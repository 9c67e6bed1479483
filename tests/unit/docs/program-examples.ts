/** The examples of the guide to a user's own resources, which tests run as they are printed. */
import { codeBlocks } from "./pages.ts";

function exampleWith(text: string): string {
  const page = "docs/guides/extend-the-program.md";
  const block = codeBlocks.find(
    (each) => each.location.startsWith(page) && each.text.includes(text),
  );
  if (!block) throw new Error(`${page} has no example with ${text}`);
  return block.text;
}

/** An `index.ts` that creates the ConfigMap `default/settings` through the cluster's provider. */
export const programExample = exampleWith("cluster.provider");
/** The `index.test.ts` for that program, in a stack and cluster named `home`. */
export const unitTestExample = exampleWith("setMocks");
