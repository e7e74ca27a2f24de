#!/bin/sh
# Copies each host's folder to that host by ssh, and runs its install.sh there. The package of `makoredis init
# --package` goes with it. A user other than root needs sudo without a password.
#
#   deploy.sh [USER@]HOST...
set -eu
cd "$(dirname "$0")"
[ $# -gt 0 ] || { echo "usage: $0 [USER@]HOST..." >&2; exit 2; }
for target; do
    [ -f "./${target#*@}/install.sh" ] || { echo "deploy.sh: $PWD has no folder for $target" >&2; exit 2; }
done

package=
[ ! -f package.tar.gz ] || package="-C .. package.tar.gz programs.sh"
status=0
for target; do
    echo "== $target"
    # shellcheck disable=SC2086
    tar -C "./${target#*@}" -cf - . $package | ssh -- "$target" '
        set -e
        folder=$(mktemp -d)
        trap "rm -rf $folder" EXIT
        tar -C "$folder" -xof -
        if [ "$(id -u)" = 0 ]; then sh "$folder/install.sh"; else sudo sh "$folder/install.sh"; fi
    ' || { echo "deploy.sh: $target has failed; fix the cause, and run this again for it" >&2; status=1; }
done
exit $status
