/** Installs the tools that only some labs use, while the first labs run. */
import { ensureTools } from "../../lab/install-tools.ts";
import { helmCli, kubernetes } from "../../lab/tools.ts";
import { olderKubernetes } from "./versions.ts";

await ensureTools([helmCli(4), kubernetes(olderKubernetes)]);
