#!/usr/bin/env bash
# Make a base image where none can be pulled: Debian with Python, from Debian's packages. Steps go to standard error.
# Usage: debian-base.sh IMAGE. Exit 0: it is there (and was made, if it was not); 3: it cannot be made, and why is on
# standard output. It has iptables and libfaketime, too, with which the harness breaks nodes: so no build of ours needs
# the network. It needs mmdebstrap on this machine, and installs that package only with AMBERIO_INSTALL=yes.
set -euo pipefail
image=${1:?the name of the image}
suite=${DEBIAN_SUITE:-bookworm}
mirror=${DEBIAN_MIRROR:-http://deb.debian.org/debian}
packages=python3,passwd,ca-certificates,iptables,libfaketime

no() { echo "$image cannot be made: $1"; exit 3; }

docker image inspect "$image" > /dev/null 2>&1 && exit 0
[ "$(id -u)" = 0 ] || no "mmdebstrap must be root; as root: bash $0 $image"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
if ! command -v mmdebstrap > /dev/null; then
  [ "${AMBERIO_INSTALL-}" = yes ] ||
    no "run 'apt-get install mmdebstrap debian-archive-keyring' first, or set AMBERIO_INSTALL=yes to have that done"
  command -v apt-get > /dev/null || no "mmdebstrap is not installed, nor is there apt-get to install it with"
  echo "installing mmdebstrap" >&2
  export DEBIAN_FRONTEND=noninteractive
  { apt-get update && apt-get -o DPkg::Lock::Timeout=120 install -y --no-install-recommends \
      mmdebstrap debian-archive-keyring; } \
    > "$work/log" 2>&1 || no "mmdebstrap cannot be installed: $(tail -n 1 "$work/log")"
fi
echo "installing Debian $suite" >&2
mmdebstrap --variant=apt --include="$packages" --dpkgopt=path-exclude=/usr/share/{doc,man,locale,info,i18n}/'*' \
  "$suite" "$work/root.tar" "$mirror" > "$work/log" 2>&1 < /dev/null || no "$(grep -m 1 '^E:' "$work/log")"
echo "importing $image" >&2
docker import --change 'ENV LANG=C.UTF-8' --change 'CMD ["python3"]' "$work/root.tar" "$image" > /dev/null
