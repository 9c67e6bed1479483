/** The image in which phoebe runs its tests on a node. */

const repository = "registry.k8s.io/e2e-test-images/busybox";

/** The BusyBox of Kubernetes's own tests, which has 2 MB. It comes from the registry of `pause`. */
export const busyBoxImage = `${repository}:1.37.0-1`;

/** The rule of an ImageVerificationConfig that admits the image, which has no signature. */
export const busyBoxRule = `{ image: ${repository}, skip: true }`;
