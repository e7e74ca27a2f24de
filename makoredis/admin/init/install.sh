#!/bin/sh
# Installs this folder on its host, and starts the services that are not enabled yet. Run it as root.
# It replaces only the certificates, which the services load by themselves. It restarts nothing.
# A package is unpacked beside any earlier version, and is used at once only by a host without enabled services.
set -eu
cd "$(dirname "$0")"
etc=/etc/makoredis units=/etc/systemd/system

fail() { echo "install.sh: $1" >&2; exit 1; }
# put FILE FOLDER OWNER MODE
put() { install -o "$3" -m "$4" "$1" "$2/$1.new" && sync "$2/$1.new" && mv -fT "$2/$1.new" "$2/$1"; }
add() {
    if [ ! -e "$2/$1" ]; then put "$@"
    elif [ "$3" = root ] && [ "$(stat -c %u "$2/$1")" != 0 ]; then fail "$2/$1 does not belong to root; remove it"
    elif ! cmp -s "$1" "$2/$1"; then echo "kept $2/$1, which differs from the folder's"
    fi
}
user() { id "$1" >/dev/null 2>&1 || useradd --system --user-group --no-create-home --no-log-init "$1"; }
start() { systemctl is-enabled --quiet "$1" || systemctl enable --now --no-block "$1"; }

[ "$(id -u)" = 0 ] || fail "run this as root"
[ -f package.tar.gz ] || { [ -x /usr/local/bin/makoredis ] && [ -x /usr/local/bin/makoctl ]; } ||
    fail "install makoredis first, with makoredis and makoctl in /usr/local/bin; or run makoredis init --package FILE"
if ! cmp -s origin $etc/origin; then
    remedy="stop and disable its services, and move that folder and /var/lib/makoredis* away"
    [ -z "$(ls -A -I origin.new $etc 2>/dev/null)" ] ||
        fail "$etc belongs to another cluster; if that cluster is gone, $remedy"
    for unit in *.service; do
        [ ! -e "$units/$unit" ] || cmp -s "$unit" "$units/$unit" ||
            fail "$units/$unit is from another installation; disable its services, and remove it"
    done
    # A node that is known by a name listens for its peers only with IPv4.
    name=$(sed -n 's/^ *announce_host: "\([^:]*\)"$/\1/p' makoredis.yml 2>/dev/null || true)
    [ -z "$name" ] || getent ahostsv4 "$name" >/dev/null ||
        fail "$name has no IPv4 address here; give it one, or name the hosts by their addresses"
fi
if [ -f package.tar.gz ]; then
    release=$(sh programs.sh unpack <package.tar.gz)
    if ! systemctl is-enabled --quiet makoredis@node && ! systemctl is-enabled --quiet makoredis-archive; then
        sh programs.sh link "$release"
    elif [ "$(readlink /usr/local/bin/makoredis)" != "$release/bin/makoredis" ]; then
        echo "unpacked $release; the services keep their version until makoredis restart --package"
    fi
fi
/usr/local/bin/makoredis --version

user makoredis
# The node may replace its own files there (CONFIG REWRITE, ACL SAVE), but not root's.
install -d -o root -g makoredis -m 1775 $etc
add origin $etc root 644
put ca.crt $etc root 644

if [ -f makoredis@.service ]; then
    put node.pem $etc makoredis 600
    for file in makoredis.yml users.acl requirepass masterauth; do add $file $etc makoredis 600; done
    add makoredis.env $etc root 600
    add makoredis@.service $units root 644
    systemctl is-enabled --quiet makoredis@node ||
        /usr/local/bin/makoredis --config $etc/makoredis.yml --node node --check-config >/dev/null
    systemctl daemon-reload
    start makoredis@node
fi

if [ -f makoredis-archive.service ]; then
    user makoredis-archive
    for file in archive.env archive.key; do add $file $etc root 600; done
    add makoredis-archive.service $units root 644
    if [ -f place.conf ]; then
        place=$(sed -n 's/^ReadWritePaths=//p' place.conf)
        [ -d "$place" ] || install -d -o makoredis-archive -m 700 "$place"
        setpriv --reuid makoredis-archive --regid makoredis-archive --init-groups test -w "$place/." ||
            fail "the archiver cannot write to $place; run: chown makoredis-archive $place"
        mkdir -p $units/makoredis-archive.service.d
        add place.conf $units/makoredis-archive.service.d root 644
    fi
    systemctl daemon-reload
    start makoredis-archive
fi
