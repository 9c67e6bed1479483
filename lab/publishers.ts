/** Reaches the servers from which the lab downloads its tools. */
import type { Download } from "../lib/clients/net/download.ts";
import { httpFetch } from "../lib/clients/net/http.ts";

/** Applies `LAB_PUBLISHERS`, a mirror that serves `https://dl.k8s.io/x` as `/dl.k8s.io/x`. */
function mirrored(url: string): string {
  const mirror = process.env.LAB_PUBLISHERS;
  return mirror ? url.replace("https:/", mirror) : url;
}

/** Returns the download from `LAB_PUBLISHERS`, or unchanged if that variable is not set. */
export const fromMirror = ({ url, checksumsUrl }: Download): Download => ({
  url: mirrored(url),
  checksumsUrl: mirrored(checksumsUrl),
});

let online: Promise<boolean> | undefined;

/** Whether downloads are possible. It probes dl.k8s.io once, for at most 5 seconds. */
export function isOnline(): Promise<boolean> {
  const options = { method: "HEAD", signal: AbortSignal.timeout(5_000) };
  online ??= httpFetch(mirrored("https://dl.k8s.io/release/stable.txt"), options).then(
    ({ ok }) => ok,
    () => false,
  );
  return online;
}
