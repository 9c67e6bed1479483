/**
 * Up to Kubernetes 1.33, the API server adds `creationTimestamp: null` to the metadata of a pod
 * template, and of its ephemeral volumes' claims. A digest has to leave that out, or an upgrade
 * would look like an edit of every workload. The digests that 0.9.0 stored may have it.
 */

/** Copies a template, and replaces each `metadata` in it. Keys keep their order, as digests need. */
function mapMetadata<T>(template: T, map: (metadata: Record<string, unknown>) => object): T {
  return JSON.parse(JSON.stringify(template), (key, value) =>
    key === "metadata" && value && typeof value === "object" ? map(value) : value,
  );
}

/** Returns a pod template as Kubernetes sends it since 1.34. */
export const withoutNullTimestamps = <T>(template: T): T =>
  mapMetadata(template, ({ ...metadata }) => {
    if (metadata.creationTimestamp === null) delete metadata.creationTimestamp;
    return metadata;
  });

/** The fields that the API server writes before `creationTimestamp`. */
const earlierFields = [
  "name",
  "generateName",
  "namespace",
  "selfLink",
  "uid",
  "resourceVersion",
  "generation",
];

/** Returns a pod template as Kubernetes sent it up to 1.33. */
export const withNullTimestamps = <T>(template: T): T =>
  mapMetadata(template, (metadata) => ({
    ...Object.fromEntries(Object.entries(metadata).filter(([key]) => earlierFields.includes(key))),
    creationTimestamp: null,
    ...metadata,
  }));
