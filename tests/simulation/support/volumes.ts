/** Builds the documents and patches that declare volumes. */
import { kmsAddress } from "../model/luks.ts";

const document = (kind: string, name: string, parts: readonly object[]): object =>
  Object.assign({ apiVersion: "v1alpha1", kind, name }, ...parts);

/** The selector of the disk that has this name at the moment, such as `sdb`. */
export const byName = (name: string) => `disk.dev_path == '/dev/${name}'`;
/** The selector of the disk with this serial number. */
export const bySerial = (serial: string) => `disk.serial == '${serial}'`;

/** Where a partition goes. It takes 10 GiB, unless `sizes` says otherwise. */
export const on = (match: string, sizes: object = { maxSize: "10GiB" }) => ({
  provisioning: { diskSelector: { match }, ...sizes },
});
/** Makes a user volume take a whole disk. */
export const wholeDisk = (match: string) => ({ volumeType: "disk", ...on(match, {}) });
/** Makes a user volume a directory on EPHEMERAL. */
export const directory = { volumeType: "directory" };

/** A volume's encryption. `settings` may have a `cipher` and `options`. */
export const encrypted = (keys: readonly object[], settings: object = {}) => ({
  encryption: { provider: "luks2", keys, ...settings },
});
/** The keys for `encrypted`. */
export const key = {
  nodeId: (slot: number) => ({ slot, nodeID: {} }),
  tpm: (slot: number) => ({ slot, tpm: {} }),
  passphrase: (slot: number, passphrase: string) => ({ slot, static: { passphrase } }),
  kms: (slot: number, endpoint = kmsAddress) => ({ slot, kms: { endpoint } }),
};

/** For example `userVolume("data", on("!system_disk"), encrypted([key.tpm(0)]))`. */
export const userVolume = (name: string, ...parts: object[]) =>
  document("UserVolumeConfig", name, parts);
/** A partition without a filesystem. */
export const rawVolume = (name: string, ...parts: object[]) =>
  document("RawVolumeConfig", name, parts);
/** A partition for swap. */
export const swapVolume = (name: string, ...parts: object[]) =>
  document("SwapVolumeConfig", name, parts);
/** The settings of one of Talos's own volumes. */
export const systemVolume = (name: "STATE" | "EPHEMERAL" | "ETCD", ...parts: object[]) =>
  document("VolumeConfig", name, parts);

/** An entry of `machine.disks` with one partition. For `sdc`, its volume is `/dev/sdc-1`. */
export const legacyDisk = (name: string) => ({
  machine: { disks: [{ device: `/dev/${name}`, partitions: [{ mountpoint: "/var/mnt/legacy" }] }] },
});
