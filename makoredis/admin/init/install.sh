#!/bin/sh
# Installs this folder on its host, and starts the services that are not enabled yet. Run it as root.
# It replaces only the certificates, which the services load by themselves. It restarts nothing.
set -eu
cd "$(dirname "$0")"
etc=/etc/makoredis units=/etc/systemd/system

fail() { echo "install.sh: $1" >&2; exit 1; }
# put FILE FOLDER OWNER MODE
put() { install -o "$3" -m "$4" "$1" "$2/$1.new" && mv -fT "$2/$1.new" "$2/$1"; }
add() {
    if [ ! -e "$2/$1" ]; then put "$@"
    elif [ "$3" = root ] && [ "$(stat -c %u "$2/$1")" != 0 ]; then fail "$2/$1 does not belong to root; remove it"
    elif ! cmp -s "$1" "$2/$1"; then echo "kept $2/$1, which differs from the folder's"
    fi
}
start() { systemctl is-enabled --quiet "$1" || systemctl enable --now --no-block "$1"; }

[ "$(id -u)" = 0 ] || fail "run this as root"
[ -x /usr/local/bin/makoredis ] && [ -x /usr/local/bin/makoctl ] ||
    fail "install makoredis first, with makoredis and makoctl in /usr/local/bin"
[ -z "$(ls -A $etc 2>/dev/null)" ] || cmp -s origin $etc/origin ||
    fail "$etc belongs to another cluster; move it away if that cluster is gone"
/usr/local/bin/makoredis --version

id makoredis >/dev/null 2>&1 || useradd --system --user-group --no-create-home makoredis
# The node may replace its own files there (CONFIG REWRITE, ACL SAVE), but not root's.
install -d -o root -g makoredis -m 1775 $etc
add origin $etc root 644
put ca.crt $etc root 644

if [ -f makoredis.yml ]; then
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
    for file in archive.env archive.key; do add $file $etc root 600; done
    add makoredis-archive.service $units root 644
    if [ -f place.conf ]; then
        place=$(sed -n 's/^ReadWritePaths=//p' place.conf)
        [ -d "$place" ] || install -d -o makoredis -m 700 "$place"
        mkdir -p $units/makoredis-archive.service.d
        add place.conf $units/makoredis-archive.service.d root 644
    fi
    systemctl daemon-reload
    start makoredis-archive
fi
