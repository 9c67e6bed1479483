/** The examples of the guide to a user's own resources, which tests run as they are printed. */
import { exampleIn } from "./pages.ts";

/** An `index.ts` that creates the ConfigMap `default/settings` through the cluster's provider. */
export const programExample = exampleIn("extend-the-program", "cluster.provider");
/** The `index.test.ts` for that program, in a stack and cluster named `home`. */
export const unitTestExample = exampleIn("extend-the-program", "setMocks");
/** A script that previews and updates the stack `home` through the Automation API. */
export const automationExample = exampleIn("extend-the-program", "LocalWorkspace");
