/** The entry points of each bundle. The first two bundles are split as the package's are. */
export const bundles = [
  ["components/index.ts", "cli/main.ts"],
  ["lib/steps/main.ts"],
  ["lab/main.ts"],
  ["lab/plugins/kubernetes.ts", "lab/plugins/talos.ts"],
];
