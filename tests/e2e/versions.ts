import { isOnline } from "../../lab/publishers.ts";
import { emulatedKubernetes } from "../../lab/tools.ts";
import { previousKubernetes } from "../../lib/setup/tool-releases.ts";

/**
 * The Kubernetes from which the tests upgrade. Without internet access it is emulated, because
 * building the real one takes eight minutes of CPU time.
 */
export const olderKubernetes = (await isOnline()) ? previousKubernetes : emulatedKubernetes();
