/** Shared by the unit and integration tests named helm-release.test.ts. */

import {
  app,
  type Files,
  fluxProject,
  helmRelease,
  readEvaluatedApps,
  source,
} from "./fixtures.ts";

export const helmReleasePath = `${app}/helmrelease.yaml`;
export const kustomizationPath = `${app}/kustomization.yaml`;
export const releaseFilePath = "talos/apps/tools/greeter/release.yaml";
export const releaseFileText = `helmRelease: ../${helmReleasePath}\n`;

export const read = (files: Files) =>
  readEvaluatedApps(fluxProject({ [releaseFilePath]: releaseFileText, ...files }));
export const readRelease = (files: Files) => read(files).releases[0];
export const withSpec = (spec: object) => ({ [helmReleasePath]: helmRelease(spec) });
export const withSource = (spec: object) => ({ "apps/tools/sources.yaml": source(spec) });
