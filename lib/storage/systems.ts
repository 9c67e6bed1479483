import { ceph } from "./ceph.ts";
import { cloudNativePg } from "./cloudnative-pg.ts";
import { longhorn } from "./longhorn.ts";
import type { StorageSystem } from "./system.ts";

/** The supported storage systems. */
export const storageSystems: readonly StorageSystem[] = [longhorn, ceph, cloudNativePg];
