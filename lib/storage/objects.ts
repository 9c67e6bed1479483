/** The custom resources of storage systems. */

/** A custom resource of a storage system. */
export interface StorageObject {
  readonly metadata: {
    readonly name: string;
    readonly namespace: string;
    readonly annotations?: Record<string, string>;
  };
}

/** Lists the system's objects of one resource, such as `volumes`. */
export type ListResources = <T>(plural: string) => Promise<(T & StorageObject)[]>;

/** Returns `<namespace>/<name>`. */
export const qualifiedName = ({ metadata }: StorageObject) =>
  `${metadata.namespace}/${metadata.name}`;
