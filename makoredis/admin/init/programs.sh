#!/bin/sh
# Manages the programs on a host, for install.sh, `makoredis init` and `makoredis restart`. Run it as root.
# Each step can be repeated after an interruption. No installed version is changed or deleted.
#
#   unpack                      unpacks the package on standard input beside the other versions, and prints its folder
#   link FOLDER                 makes the commands in /usr/local/bin those of that folder
#   keep RUN                    notes the present commands, once for each run of `makoredis restart`
#   restore RUN COMMAND...      puts the noted commands back
#   restart UNIT                restarts a service, and fails if it does not start
#   known UNIT                  fails if the host has no such service
#   disable UNIT                stops a service for good
set -eu
umask 022
bin=/usr/local/bin kept=/opt/makoredis-previous commands="makoredis makoctl makobench"

fail() { echo "$1" >&2; exit 1; }

case $1 in
unpack)
    mkdir -p /opt
    stage=$(mktemp -d /opt/.makoredis-XXXXXX)
    trap 'rm -rf "$stage"' EXIT
    cat >"$stage/package"
    # Two builds of one version get two folders.
    hash=$(sha256sum <"$stage/package" | cut -c -12)
    set -- /opt/makoredis-*-"$hash"
    if [ ! -d "$1" ]; then
        tar -C "$stage" -xzof "$stage/package"
        set -- "$stage"/makoredis-*
        "$1/bin/makoredis" --version >&2 || fail "the package does not run on this host ($(uname -m))"
        sync -f "$1"
        mv -T "$1" "/opt/${1##*/}-$hash"
        set -- "/opt/${1##*/}-$hash"
    fi
    echo "$1"
    ;;
link)
    mkdir -p $bin
    for command in $commands; do
        ln -sfT "$2/bin/$command" "$bin/$command.new"
        mv -fT "$bin/$command.new" "$bin/$command"
    done
    sync $bin
    ;;
keep)
    [ ! -e "$kept/$2" ] || exit 0
    rm -rf $kept
    mkdir -p $kept
    for command in $commands; do
        [ ! -e "$bin/$command" ] || cp -P "$bin/$command" $kept/
    done
    sync -f $kept
    touch "$kept/$2"
    sync $kept
    ;;
restore)
    # Without this run's note, it has changed nothing here.
    [ -e "$kept/$2" ] || exit 0
    shift 2
    for command; do
        if [ -L "$kept/$command" ] || [ -e "$kept/$command" ]; then
            rm -f "$bin/$command.new"
            cp -P "$kept/$command" "$bin/$command.new"
            mv -fT "$bin/$command.new" "$bin/$command"
        fi
    done
    sync $bin
    ;;
restart)
    systemctl is-enabled --quiet "$2" || fail "$2 is not enabled"
    # A version that has failed may have used up the unit's starts.
    systemctl reset-failed "$2"
    systemctl restart "$2"
    ;;
known) systemctl cat -- "$2" >/dev/null || fail "name the Sentinel's unit, as in --replace-sentinels=valkey-sentinel" ;;
disable) systemctl disable --quiet --now -- "$2" ;;
*) fail "programs.sh: unknown step $1" ;;
esac
