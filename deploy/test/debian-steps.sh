#!/bin/sh
# The steps that debian.sh runs in its container.
set -eux

property() {
    systemctl show --value --property "$1" ticketing
}
get() {
    bash -c 'exec 3<>/dev/tcp/127.0.0.1/7225; printf "GET $0 HTTP/1.0\r\nHost: localhost\r\n\r\n" >&3; cat <&3' "$1"
}
await_ready() {
    timeout 120 sh -c 'until ticketing health 2>/dev/null; do sleep 0.5; done'
}

dpkg --install /root/1.deb
[ "$(property ActiveState)" = inactive ]
[ -z "$(dpkg --verify ticketing)" ]
for file in man/man1/ticketing-lock.1.gz bash-completion/completions/ticketing doc/ticketing/NOTICES.gz; do
    [ -s /usr/share/$file ]
done
grep -q '"pkg:cargo/openraft@.*"content": "[0-9a-f]\{64\}"' /usr/share/doc/ticketing/sbom.cdx.json

# A cluster of one node.
sed -i 's/^\(CLUSTER_SELF\|CLUSTER_PEERS\)=.*/\1=127.0.0.1:5225/' /etc/default/ticketing
for name in auth-token cluster-secret admin-token; do
    (umask 077 && head -c 30 /dev/urandom | base64 >/etc/ticketing/$name)
done
systemctl enable --now ticketing
ticketing bootstrap
await_ready
first=$(property MainPID)
[ "$(property MemoryMax) $(property TasksMax)" = "536870912 1024" ]
grep 'Max core file size  *0  *0 ' "/proc/$first/limits"
# The unit hides nothing of /proc that the metrics need.
get /metrics | grep ^process_start_time_seconds
systemctl reload ticketing
export TICKETING_ADDRS=127.0.0.1:5225 TICKETING_AUTH_TOKEN_FILE=/etc/ticketing/auth-token
token=$(ticketing acquire --wait 60 --lease 250 --output token kept)
[ "$(property MainPID)" = "$first" ]
bash -c 'exec 3<>/dev/tcp/127.0.0.1/8225
    printf "GET /v1/holders?key=kept HTTP/1.0\r\nAuthorization: Bearer $0\r\n\r\n" >&3; cat <&3' \
    "$(cat /etc/ticketing/auth-token)" | grep "\"token\":\"$token\""

# A package that would refuse the settings leaves the node running, and says why.
echo LOG_FORMAT=jsno >>/etc/default/ticketing
dpkg --install /root/1.deb 2>/root/said
grep jsno /root/said
grep 'not restarted' /root/said
[ "$(property MainPID)" = "$first" ]
sed -i /jsno/d /etc/default/ticketing

# The upgrade to the next version restarts the node under load, and keeps its settings and its locks.
format=$(get /v1/status | sed -n 's/.*"format_version_written": *\([0-9]*\).*/\1/p')
ticketing bench --seconds 10 --tasks 4 --keys 4096 >/root/load &
# A variable of the caller is no setting of the node.
LOG_FORMAT=jsno dpkg --install /root/2.deb
await_ready
wait
grep 'every counter is exact' /root/load
get /v1/status | grep "\"format_version_read\": *$((format + 1))"
[ "$(property MainPID)" != "$first" ]
ticketing release kept "$token"

# A missing secret keeps the node from starting.
mv /etc/ticketing/auth-token /root
systemctl restart ticketing
timeout 60 sh -c 'until journalctl --unit ticketing | grep "contains no token"; do sleep 0.5; done'
systemctl stop ticketing

# A new cluster from `ticketing init`, by the steps that it prints.
rm -r /etc/ticketing/* /var/lib/private/ticketing
cd /root
ticketing init 127.0.0.1
install -d -m 0700 /etc/ticketing
install -D -m 0644 -t /etc/ticketing/node ticketing-cluster/nodes/127.0.0.1/*
systemctl enable --now ticketing
ticketing bootstrap
await_ready
second=$(property MainPID)
# shellcheck source=/dev/null
. ticketing-cluster/clients/env.sh
ticketing lock --wait 60 demo -- true
setpriv --reuid 65534 --regid 65534 --clear-groups cat /etc/ticketing/node/node.key 2>&1 | grep 'Permission denied'
# A renewed certificate needs no signal. A new file that only root can read needs a reload.
ticketing init --renew
cp ticketing-cluster/nodes/127.0.0.1/node.pem /etc/ticketing/node/
timeout 60 sh -c 'until journalctl --unit ticketing | grep " reloaded files=.*TLS_CERT"; do sleep 0.5; done'
sed 's/"clients"/"renamed"/' ticketing-cluster/nodes/127.0.0.1/identities.toml >identities.toml
install -m 0600 identities.toml /etc/ticketing/node
systemctl reload ticketing
timeout 60 sh -c 'until journalctl --unit ticketing | grep " reloaded files=.*IDENTITIES"; do sleep 0.5; done'
[ "$(property MainPID)" = "$second" ]

# The manual's unit for an older systemd takes over the node.
token=$(ticketing acquire --wait 60 --lease 250 --output token moved)
sh -e /root/own-unit.sh
await_ready
[ "$(property User) $(property DynamicUser)" = "ticketing no" ]
systemctl reload ticketing
third=$(property MainPID)
dpkg --install /root/2.deb
await_ready
[ "$(property MainPID)" != "$third" ]
ticketing release moved "$token"
rm /etc/systemd/system/ticketing.service

dpkg --remove ticketing
[ "$(property ActiveState)" = inactive ]
[ ! -e /usr/bin/ticketing ]
[ -s /etc/default/ticketing ]
[ -n "$(ls /var/lib/ticketing/)" ]

dpkg --purge ticketing
[ -z "$(find /etc /lib/ /usr /var -name '*ticketing*')" ]
