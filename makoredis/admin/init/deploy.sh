#!/bin/sh
# Copies each host's folder to that host by ssh, and runs its install.sh there. The package of `makoredis init
# --package` goes with it. A user other than root needs sudo without a password.
# Then it waits until the nodes serve and the archive advances. The status is 1 if a service fails to start.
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
status=0 starting=
failed() { echo "deploy.sh: $1 has failed; fix the cause, and run this again for it" >&2; status=1; }
for target; do
    echo "== $target"
    # shellcheck disable=SC2086
    if tar -C "./${target#*@}" -cf - . $package | ssh -- "$target" '
        set -e
        folder=$(mktemp -d)
        trap "rm -rf $folder" EXIT
        tar -C "$folder" -xof -
        if [ "$(id -u)" = 0 ]; then sh "$folder/install.sh"; else sudo sh "$folder/install.sh"; fi
    '; then
        starting="$starting $target"
        rm -f "./${target#*@}/awaited"
    else
        failed "$target"
    fi
done

# watch TARGET UNIT ROUND watches a service for five seconds. Status 0: it has started; 75: it still may.
watch() {
    # shellcheck disable=SC2029
    ssh -- "$1" "exec \$([ \$(id -u) = 0 ] || echo sudo) sh -s $2 $3" <<'END'
unit=$1 end=$(($(date +%s) + 5))
show() { systemctl show --value -p "$1" "$unit"; }
# An earlier archiver may have left moments, so one has to be later than the installation, which has written ca.crt.
has_archive() {
    file=$(sed -n 's/^EnvironmentFile=//p' "/etc/systemd/system/$unit.service")
    newest_us=$(grep ^MAKOREDIS_ "$file" |
        /usr/local/bin/makoctl --profile /dev/stdin --timeout 5 --json status 2>/dev/null |
        grep -o '"restorable_ts": *[0-9]*' | tr -dc '0-9\n' | sort -n | tail -n 1)
    [ $((${newest_us:-0} / 1000000)) -gt "$(stat -c %Y "${file%/*}/ca.crt")" ]
}
# The archiver may have given up while it waited for the nodes.
[ "$unit:$2" != makoredis-archive:1 ] || systemctl is-failed --quiet "$unit" || systemctl reset-failed "$unit"
while [ "$(date +%s)" -lt $end ]; do
    case $unit:$(show SubState):$(show NRestarts):$(show Job) in
    makoredis@node:running:*) exit 0 ;;
    *:dead:0:) exit 0 ;; # an operator has stopped it
    *:running:0:*) if has_archive && [ "$(show SubState):$(show NRestarts)" = running:0 ]; then exit 0; fi ;;
    *:dead:0:* | *:start*:0:* | *:auto-restart*:0:*) ;;
    *)
        journalctl --no-pager --quiet --output cat --lines 10 --unit "$unit" >&2
        exit 1
        ;;
    esac
    sleep 0.5
done
exit 75
END
}

# The first nodes wait for each other, so all hosts are watched in turn. The archiver waits for the nodes.
end=$(($(date +%s) + 600))
for unit in makoredis@node makoredis-archive; do
    left= round=0
    for target in $starting; do
        [ ! -f "./${target#*@}/${unit%node}.service" ] || left="$left $target"
    done
    while [ -n "$left" ]; do
        round=$((round + 1)) watched=$left left=
        for target in $watched; do
            watch "$target" $unit $round || if [ $? = 75 ]; then left="$left $target"; else failed "$unit on $target"; fi
        done
        [ -n "$left" ] || break
        if [ $status = 0 ] && ls ./*/awaited >/dev/null 2>&1; then
            echo "$unit on$left waits until the other first hosts are installed"
            exit 0
        elif [ $status = 1 ] || [ "$(date +%s)" -gt $end ]; then
            echo "deploy.sh: $unit has not started yet on$left; see journalctl -u $unit there" >&2
            exit 1
        fi
        [ $((round % 4)) != 1 ] || echo "waiting for $unit on$left; journalctl -u $unit there says why"
    done
done
exit $status
