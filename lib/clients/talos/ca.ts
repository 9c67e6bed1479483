/** The Talos CA that phoebe cannot work with. */
import { X509Certificate } from "node:crypto";

/**
 * Returns why a cluster with this Talos CA cannot be managed, if the CA is post-quantum. Reading an
 * ML-DSA certificate takes Go 1.27, and the Talos provider 0.8.1 is built on Talos 1.13.
 *
 * @param crt - The CA's certificate, as base64-encoded PEM. A damaged one is not reported here.
 */
export function findPostQuantumProblem(crt: string): string | undefined {
  if (!keyTypeOf(crt)?.startsWith("ml-dsa")) return undefined;
  return (
    "the Talos CA is post-quantum (ML-DSA), which Pulumi's Talos provider cannot use to get a " +
    "kubeconfig. For a new cluster, generate the secrets without --with-pqc. For a running " +
    "one, first change to an ECDSA CA with talosctl rotate-ca --with-pqc=false"
  );
}

function keyTypeOf(crt: string): string | undefined {
  try {
    return new X509Certificate(Buffer.from(crt, "base64")).publicKey.asymmetricKeyType;
  } catch {
    return undefined;
  }
}
