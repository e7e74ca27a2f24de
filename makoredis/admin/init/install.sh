#!/bin/sh
# Installs this folder on its host, and starts the services that are not enabled yet, or have failed. Run it as root.
# It replaces only the certificates, which the services load by themselves. It restarts no running service.
# A package is unpacked beside any earlier version, and is used at once only by a host without enabled services.
set -eu
cd "$(dirname "$0")"
etc=/etc/makoredis units=/etc/systemd/system

fail() { echo "install.sh: $1" >&2; exit 1; }
# put FILE PATH OWNER MODE. The copy is prepared where the node cannot swap it for a link.
new=/etc/.makoredis-new
put() { install -o "$3" -m "$4" -T "$1" $new && sync $new && mv -fT $new "$2"; }
add() {
    if [ ! -e "$2" ]; then put "$@"
    elif [ "$3" = root ] && [ "$(stat -c %u "$2")" != 0 ]; then fail "$2 does not belong to root; remove it"
    elif ! cmp -s "$1" "$2"; then echo "kept $2, which differs from the folder's"
    fi
}
environment() { sed -n 's/^EnvironmentFile=-\{0,1\}//p' "$1"; }
user() { id "$1" >/dev/null 2>&1 || useradd --system --user-group --no-create-home --no-log-init "$1"; }
start() {
    systemctl daemon-reload
    is_due=yes
    if systemctl is-enabled --quiet "$1" && ! systemctl is-failed --quiet "$1"; then is_due=; fi
    # From here on, deploy.sh takes a restart for a failure.
    systemctl reset-failed "$1" 2>/dev/null || true
    [ -z "$is_due" ] || systemctl enable --quiet --now --no-block "$1"
}

[ "$(id -u)" = 0 ] || fail "run this as root"
[ -f package.tar.gz ] || { [ -x /usr/local/bin/makoredis ] && [ -x /usr/local/bin/makoctl ]; } ||
    fail "install makoredis first, with makoredis and makoctl in /usr/local/bin; or run makoredis init --package FILE"
if ! cmp -s origin $etc/origin; then
    remedy="stop and disable its services, and move /etc/makoredis*, /etc/default/makoredis and /var/lib/makoredis* away"
    [ -z "$(ls -A $etc 2>/dev/null)" ] ||
        fail "$etc belongs to another cluster; if that cluster is gone, $remedy"
    for file in /etc/default/makoredis /etc/makoredis-archive/archive.env; do
        [ ! -e $file ] || cmp -s $file makoredis.env || cmp -s $file archive.env ||
            fail "$file is from another installation; remove it"
    done
    for unit in *.service; do
        [ ! -e "$units/$unit" ] || cmp -s "$unit" "$units/$unit" ||
            fail "$units/$unit is from another installation; disable its services, and remove it"
    done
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
if grep -qs "^EnvironmentFile=-\{0,1\}$etc/" ./*.service $units/makoredis*.service; then
    # The units of 0.10.0 have root's files there too, which the node must not replace.
    install -d -o root -g makoredis -m 1775 $etc
else
    # The node replaces its files there (CONFIG REWRITE, ACL SAVE). So the files that systemd reads as root are elsewhere.
    install -d -o makoredis -g makoredis -m 755 $etc
fi
add origin $etc/origin root 644
put ca.crt $etc/ca.crt root 644

if [ -f makoredis@.service ]; then
    put node.pem $etc/node.pem makoredis 600
    for file in makoredis.yml users.acl requirepass masterauth; do add $file $etc/$file makoredis 600; done
    file=$(environment makoredis@.service)
    mkdir -p "${file%/*}"
    add makoredis.env "$file" root 600
    add makoredis@.service $units/makoredis@.service root 644
    systemctl is-enabled --quiet makoredis@node ||
        /usr/local/bin/makoredis --config $etc/makoredis.yml --node node --check-config >/dev/null
    start makoredis@node
fi

if [ -f makoredis-archive.service ]; then
    user makoredis-archive
    own=$(dirname "$(environment makoredis-archive.service)")
    [ -d "$own" ] || install -d -m 755 "$own"
    for file in archive.env archive.key; do add $file "$own/$file" root 600; done
    put ca.crt "$own/ca.crt" root 644
    [ ! -f client.pem ] || put client.pem "$own/client.pem" makoredis-archive 400
    add makoredis-archive.service $units/makoredis-archive.service root 644
    if [ -f place.conf ]; then
        place=$(sed -n 's/^ReadWritePaths=//p' place.conf)
        [ -d "$place" ] || install -d -o makoredis-archive -m 700 "$place"
        setpriv --reuid makoredis-archive --regid makoredis-archive --init-groups test -w "$place/." ||
            fail "the archiver cannot write to $place; run: chown makoredis-archive $place"
        mkdir -p $units/makoredis-archive.service.d
        add place.conf $units/makoredis-archive.service.d/place.conf root 644
    fi
    start makoredis-archive
fi
