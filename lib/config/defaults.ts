/**
 * The defaults of the stack file's durations, in seconds. A step needs them too, because the
 * settings that Pulumi passes to it may have been stored before a setting existed.
 */
export const defaultSeconds = {
  nodeTimeout: 600,
  drainTimeout: 300,
  storageTimeout: 3600,
  minReady: 30,
} as const;
