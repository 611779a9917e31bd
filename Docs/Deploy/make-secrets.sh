#!/usr/bin/env bash
# Creates the secrets of one cluster, or renews its node certificate.
#
#   make-secrets.sh DIRECTORY NAME...
#
# Each NAME is a host name, a wildcard or an IP address that peers or clients connect to. All nodes
# share the certificate, which is valid for one year. A later run keeps the CA and the passwords.
#
#   DIRECTORY/ca.key          the key of the CA; keep it off the nodes
#   DIRECTORY/passwords.env   RAFTLOG_REQUIREPASS and RAFTLOG_ADMIN_PASSWORD
#   DIRECTORY/tls/            ca.crt, tls.crt and tls.key, for the nodes
set -euo pipefail
[ $# -ge 2 ] || { echo "usage: $0 DIRECTORY NAME..." >&2; exit 64; }
umask 077
mkdir -p "$1/tls"
chmod 700 "$1"
cd "$1"
shift

names=
for name in "$@"; do
  if [[ $name =~ ^[0-9.]+$|: ]]; then names+=",IP:$name"; else names+=",DNS:$name"; fi
done
new_key() { [ -f "$1" ] || openssl ecparam -name prime256v1 -genkey -noout -out "$1"; }

new_key ca.key
[ -f tls/ca.crt ] || openssl req -x509 -key ca.key -subj "/CN=raftlog CA" -days 3650 \
  -addext keyUsage=critical,keyCertSign -out tls/ca.crt
# Renewal keeps the key, so that one rename replaces everything that changes.
new_key tls/tls.key
openssl req -new -key tls/tls.key -subj /CN=raftlog |
  openssl x509 -req -CA tls/ca.crt -CAkey ca.key -set_serial "0x$(openssl rand -hex 16)" -days 365 \
    -extfile <(printf '%s\n' "subjectAltName=${names#,}" extendedKeyUsage=serverAuth,clientAuth \
      authorityKeyIdentifier=keyid) -out tls.crt
# A container reads tls/ as another user. The mode of DIRECTORY keeps out the users of this host.
chmod a+rX tls.crt tls tls/*
mv tls.crt tls/

[ -f passwords.env ] || printf 'RAFTLOG_REQUIREPASS=%s\nRAFTLOG_ADMIN_PASSWORD=%s\n' \
  "$(openssl rand -hex 24)" "$(openssl rand -hex 24)" >passwords.env
