/** The metadata of a Kubernetes object. */
export interface ObjectMetadata {
  readonly name: string;
  readonly namespace?: string;
  readonly uid?: string;
  readonly resourceVersion?: string;
  readonly labels?: Readonly<Record<string, string>>;
  readonly annotations?: Readonly<Record<string, string>>;
  readonly managedFields?: readonly { readonly manager?: string }[];
}

/** Read-only access to the Kubernetes API. Errors carry the HTTP `status`, if there is one. */
export interface ApiReader {
  get<T>(path: string): Promise<T>;
  /** Returns undefined only if the API answers 404. */
  find<T>(path: string): Promise<T | undefined>;
}

/** The access to the Kubernetes API that steps and hooks need. */
export interface AppsApi extends ApiReader {
  request<T>(path: string, options: { method: "POST" | "DELETE"; body?: unknown }): Promise<T>;
}

/** Waits for a number of milliseconds. */
export type Sleep = (milliseconds: number) => Promise<unknown>;

/** Returns the HTTP status of a failed request, or undefined if there was no answer. */
export const statusOf = (error: unknown) => (error as { status?: number }).status;

/** Whether Pulumi or one of its steps has written to an object. */
export const isWrittenByPulumi = ({ managedFields = [] }: ObjectMetadata) =>
  managedFields.some(({ manager }) => manager?.startsWith("pulumi"));

const retryDelays = [250, 500, 1_000, 2_000, 4_000, 8_000, 15_000, 15_000, 15_000];

/** Retries with a minute of back-off while the API server, a webhook or a CRD is not ready. */
export async function withRetries<T>(sleep: Sleep, action: () => Promise<T>): Promise<T> {
  for (const delay of retryDelays) {
    try {
      return await action();
    } catch (error) {
      const status = statusOf(error) ?? 503;
      if (status < 500 && status !== 404 && status !== 429) throw error;
      await sleep(delay);
    }
  }
  return action();
}
