#!/usr/bin/env bash
# Make a base image where none can be pulled: Debian with Python, from Debian's packages. Steps go to standard error.
# Usage: debian-base.sh IMAGE. Exit 0: it is there (and was made, if it was not); 3: it cannot be made, and why is on
# standard output. It has iptables and libfaketime, too, with which the harness breaks nodes: so no build of ours needs
# the network.
set -euo pipefail
image=${1:?the name of the image}
suite=${DEBIAN_SUITE:-bookworm}
mirror=${DEBIAN_MIRROR:-http://deb.debian.org/debian}
packages=python3,ca-certificates,iptables,libfaketime

no() { echo "$image cannot be made: $1"; exit 3; }

docker image inspect "$image" > /dev/null 2>&1 && exit 0
[ "$(id -u)" = 0 ] || no "debootstrap must be root; as root: bash $0 $image"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
if ! command -v debootstrap > /dev/null; then
  command -v apt-get > /dev/null || no "debootstrap is not installed, nor is there apt-get to install it with"
  echo "installing debootstrap" >&2
  export DEBIAN_FRONTEND=noninteractive
  { apt-get update && apt-get -o DPkg::Lock::Timeout=120 install -y --no-install-recommends debootstrap; } \
    > "$work/log" 2>&1 || no "debootstrap cannot be installed: $(tail -n 1 "$work/log")"
fi
echo "installing Debian $suite with debootstrap" >&2
debootstrap --variant=minbase --include="$packages" "$suite" "$work/root" "$mirror" > "$work/log" 2>&1 \
  || no "debootstrap: $(tail -n 1 "$work/log")"
cd "$work/root"
rm -rf var/cache/apt/archives/*.deb var/lib/apt/lists/* usr/share/{doc,man,locale,info,i18n} var/log/*.log
echo "importing $image" >&2
tar --create --numeric-owner . | docker import --change 'ENV LANG=C.UTF-8' --change 'CMD ["python3"]' - "$image" \
  > /dev/null
