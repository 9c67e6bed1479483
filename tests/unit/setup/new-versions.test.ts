import { expect, test } from "vitest";
import type { Disk } from "../../../lib/setup/new-stack.ts";
import { chooseVersions } from "../../../lib/setup/new-versions.ts";
import { defaultVersions } from "../../../lib/setup/tool-releases.ts";
import { findIncompatibility, minorOf, supportedTalos } from "../../../lib/util/versions.ts";

const diskWithTalos = { volumes: [{ type: "partition", partition_label: "META" }] };

/** Returns machines that have booted these versions: from an ISO, unless `@disk` follows. */
const booted = (...versions: string[]) =>
  versions.map((version, index) => ({
    address: `192.0.2.${index + 1}`,
    talosVersion: version.replace("@disk", ""),
    disks: (version.endsWith("@disk") ? [diskWithTalos] : []) as unknown as Disk[],
  }));

const stackOn = (talosVersion: string, kubernetesVersion = "v1.35.2") => ({
  talosVersion,
  kubernetesVersion,
});

test.each([
  ["v1.15.99", "v1.15"],
  ["v1.14.9", "v1.14"],
  ["v1.99.0-alpha.1", "v1.99"],
])("machines that have booted %s get that version, and the contract %s", (version, contract) => {
  expect(chooseVersions(booted(version), [])).toMatchObject({
    talosVersion: version,
    talosContract: contract,
  });
});

test("each supported Talos gets a Kubernetes that it supports", () => {
  const { oldest, newest } = supportedTalos;
  for (let minor = minorOf(oldest); minor <= minorOf(newest); minor++) {
    const { talosVersion, kubernetesVersion } = chooseVersions(booted(`v1.${minor % 1000}.0`), []);
    expect(findIncompatibility(talosVersion, kubernetesVersion)).toBeUndefined();
  }
});

test("a prerelease of the default version gets the release", () => {
  const machines = booted(`${defaultVersions.talos}-beta.1`);
  expect(chooseVersions(machines, []).talosVersion).toBe(defaultVersions.talos);
});

test("machines with different patch versions get the newest", () => {
  expect(chooseVersions(booted("v1.14.9", "v1.14.10"), []).talosVersion).toBe("v1.14.10");
});

test("a stack on the same minor version lends its newer patch version and its Kubernetes", () => {
  expect(chooseVersions(booted("v1.14.1"), [stackOn("v1.14.7")])).toMatchObject(stackOn("v1.14.7"));
});

test.each(["v1.13.9", "v1.15.0"])("a stack on %s does not affect machines on v1.14", (other) => {
  const machines = booted("v1.14.1");
  expect(chooseVersions(machines, [stackOn(other)])).toEqual(chooseVersions(machines, []));
});

test("an older Talos on a disk is accepted, because the first run upgrades it", () => {
  expect(chooseVersions(booted("v1.13.9@disk", "v1.15.99"), []).talosVersion).toBe("v1.15.99");
});

test.each([
  ["an ISO of the previous minor version", "v1.14.9"],
  ["a disk whose Talos the installer cannot upgrade", "v1.12.4@disk"],
])("beside a newer machine, %s is refused", (_, version) => {
  expect(() => chooseVersions(booted("v1.15.0", version), [])).toThrow(
    "Boot 192.0.2.2 from an image of v1.15.0",
  );
});

test("machines that are all older than the oldest supported Talos are refused", () => {
  expect(() => chooseVersions(booted("v1.12.4"), [])).toThrow(
    `from an image of ${defaultVersions.talos}`,
  );
});
