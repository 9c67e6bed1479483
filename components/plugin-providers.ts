import { Provider as CommandProvider } from "@pulumi/command/provider.js";
import type * as pulumi from "@pulumi/pulumi";
import * as talos from "@pulumiverse/talos";
import { oncePerRun } from "./program/once-per-run.ts";

/** The Talos and command providers, which the cluster shares with its nodes' boot images. */
export const pluginProviders = oncePerRun((imageFactoryUrl: string): pulumi.ProviderResource[] => [
  new talos.Provider("phoebe", { imageFactoryUrl }),
  new CommandProvider("phoebe"),
]);
