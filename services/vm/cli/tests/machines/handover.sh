#!/usr/bin/env bash
# Three hosts in network namespaces. The relay loses its route to the primary, and later its host loses power.
# Usage, in new network, mount and process namespaces: handover.sh SYNOD-VM COUNTER
set -euo pipefail
vm=$1 counter=$2
trap 'tail -n 20 ./*.log relay/synod/vm/counter/output' ERR
set -o errtrace

mount -t tmpfs none /run
ip link add switch type bridge
ip link set switch up
ip address add 10.0.0.1/24 dev switch
ip link set lo up
for number in 2 3; do
    ip netns add "10.0.0.$number"
    ip link add "port$number" type veth peer name eth0 netns "10.0.0.$number"
    ip link set "port$number" master switch up
    ip -n "10.0.0.$number" address add "10.0.0.$number/24" dev eth0
    ip -n "10.0.0.$number" link set eth0 up
    ip -n "10.0.0.$number" link set lo up
done

on_relay() { XDG_STATE_HOME=$PWD/relay "$vm" "$@"; }
on() { XDG_STATE_HOME=$PWD/$1 ip netns exec "$1" "$vm" "${@:2}"; }
await() {
    local end=$((SECONDS + 60))
    until "$@"; do
        ((SECONDS < end))
        sleep 0.05
    done
}
# shows PATTERN COMMAND...: whether `ps` matches. Leaves the match in BASH_REMATCH.
shows() { [[ $("${@:2}" ps --json) =~ $1 ]]; }
# ask COUNT: sends a request, and checks the count in its answer.
ask() {
    local count
    echo >&3
    read -r -t 60 count _ <&3
    [ "$count" = "$1" ]
}

run=(run -d --timeout-ms 3000 --listen 10.0.0.1:7500 --arbiter . --tcplisten 10.0.0.1:7400 "$counter")
on_relay "${run[@]}" 2>run.log
ticket=$(cat relay/synod/vm/counter/ticket)
for host in 10.0.0.2 10.0.0.3; do on "$host" join "$ticket" 2>"$host.log" & done
await shows '"state":"protected"' on_relay
shows '"primary":[^}]*"host":"([^"]*)"' on_relay
primary=${BASH_REMATCH[1]}
shows '"backup":[^}]*"host":"([^"]*)"' on_relay
backup=${BASH_REMATCH[1]}
exec 3<>/dev/tcp/10.0.0.1/7400
ask 1

ip route add blackhole "$primary"
ask 2
await grep -q 'the relay cannot reach it' relay/synod/vm/counter/output
await shows "\"primary\":[^}]*\"host\":\"$backup\"" on_relay
# The old primary's host finds the new primary without the relay.
await shows '"state":"relay cannot reach the backup"' on_relay
ip route del blackhole "$primary"
await shows '"state":"protected"' on_relay
ask 3

# Both replicas change while the relay is dead. Their hosts' ports stay, so it finds them again.
shows '"relay":[^}]*"pid":([0-9]+)' on_relay
kill -9 "${BASH_REMATCH[1]}"
for _ in 1 2; do
    await shows '"state":"no relay"' on "$backup"
    on "$backup" move counter
done
on_relay "${run[@]}" 2>run.log
grep -q 'still runs' run.log
exec 3<>/dev/tcp/10.0.0.1/7400
ask 4
on_relay kill counter
wait
