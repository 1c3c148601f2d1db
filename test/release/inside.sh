#!/usr/bin/env bash
# Installs one part of a release with the commands of docs/install.md, and runs its quickstart as the user ada.
# check.sh starts it as root in a container, with the release in /release.
# usage: inside.sh PART
set -euo pipefail
export BIZRA_PASSPHRASE='only for this check'
version=$(sed -E 's/.*"version":"([^"]+)".*/\1/' /release/metadata.json)
patience=180 # seconds

fail() {
	echo "FAIL: $*" >&2
	exit 1
}

# block FILE HEADING LANGUAGE prints the first block of code in that language after a heading.
block() {
	sed -n "/^###* $2\$/,\$p" "/release/$1" | awk -v start='```'"$3" '
		inside && $0 == "```" {inside = 0}
		inside {print}
		$0 == start && !found {inside = found = 1}
		END {exit !found}' || fail "$1 has no block of $3 after the heading $2"
}

# follow HEADING [PROGRAM] runs the commands of a section of the installation guide, or only those of one program.
follow() {
	local commands
	commands=$(block docs/install.md "$1" sh | grep "^${2:-}" | sed "s/amd64/$(dpkg --print-architecture)/; s/x86_64/$(uname -m)/")
	echo "\$ $commands"
	eval "$commands"
}

# [status=N] expect PATTERN COMMAND… checks the exit status and the output of a command.
expect() {
	local output got=0
	echo "\$ ${*:2}"
	output=$("${@:2}" 2>&1 </dev/null) || got=$?
	[[ $got == "${status:-0}" && $output =~ $1 ]] || fail "got status $got, want ${status:-0} and /$1/ in:"$'\n'"$output"
}

# await PATTERN COMMAND… repeats a command until its output matches, and prints the match.
await() {
	local output end=$((SECONDS + patience))
	while ((SECONDS < end)); do
		output=$("${@:2}" 2>&1) || true
		[[ $output =~ $1 ]] && echo "${BASH_REMATCH[0]}" && return
		sleep 1
	done
	fail "\`${*:2}\` does not print /$1/, but:"$'\n'"$output"
}

# as_ada COMMAND… runs a program, or a function of this file, in a fresh login of a user who is not root.
as_ada() { runuser --login ada --command "$(printf '%q ' /release/inside.sh "$@")"; }

# on_terminal COMMAND… types the passphrase every second, because a prompt drops what was typed ahead.
on_terminal() {
	while sleep 1 && (echo "$BIZRA_PASSPHRASE"); do :; done 2>/dev/null |
		timeout $patience script --quiet --return --command "$*" /dev/null
}

cluster_quickstart() {
	bizra dev >dev.log 2>&1 &
	await 'federation of 4 regions is up' cat dev.log

	local -x BIZRA_NODE=http://127.0.0.1:8420
	expect '' bizra keygen --out agent.key
	expect accepted bizra session open s1 --key agent.key
	expect attested bizra session step s1 --key agent.key --command 'go test ./...' --description 'Run the tests' --wait attested
	expect '' bizra bundle --session s1 --with-attachments --out s1.json
	expect '' bizra-lake export lake
	expect parquet find lake

	kill $!
	wait $!
	expect '^valid' bizra verify s1.json --federation ~/.bizra-dev/federation.json
}

# hook COMMAND asks the installed hook about a command, as Claude Code does.
hook() {
	~/.bizra/bin/bizra-hook <<-END
		{"hook_event_name": "PreToolUse", "session_id": "s", "tool_use_id": "t", "cwd": "$HOME",
		 "transcript_path": "$HOME/.claude/projects/a/s.jsonl", "tool_name": "Bash", "tool_input": {"command": "$1"}}
	END
}

guard_quickstart() {
	mkdir ~/.claude
	expect 'guarded +Claude Code' bizra up --yes
	expect bizra-hook cat ~/.claude/settings.json
	status=3 expect 'denied by rule history' bizra check 'git push --force origin main'
	expect deny hook 'git push --force origin main'
	await 'git push.*denied' bizra log
	expect '' bizra down --yes
	status=1 expect '' grep -r bizra-hook ~/.claude --include settings.json
}

quickstarts() {
	expect "$version" bizra --version
	expect "$version" bizra-lake --version
	cluster_quickstart
	guard_quickstart
}

unpack() {
	cp /release/{*.tar.gz,checksums.txt} .
	follow 'Check a download'
	follow Archive
}

use_archive() {
	unpack
	expect '' ls ~/.local/opt/bizra/{docs/cluster/runbooks.md,man/bizra.1,completions/bizra.bash}
	expect '' ls ~/.local/opt/bizra/deploy/monitoring/{alerts.yaml,dashboards/system-health.json}
	quickstarts
	expect "$version" bizra-sim --version
	expect 'invariants +all [0-9]+ held' bizra-sim --nodes 40
}

# sdk_quickstart COMMAND… runs the program of an SDK's README: first with nothing but the SDK, and then with an approval.
sdk_quickstart() {
	expect 'is shipped.*waits for approval' "$@"

	unpack
	expect running on_terminal bizra up --approver --yes
	await find_order bizra log
	expect 'waits for approval ([0-9a-f-]+)' "$@"
	expect '' on_terminal bizra approve "${BASH_REMATCH[1]}"
	expect 'refunded 900' "$@"
}

use_wheel() {
	cp /release/{*.whl,checksums.txt} .
	follow 'Check a download'
	python3 -m venv venv
	. venv/bin/activate
	PIP_NO_INDEX=1 PIP_FIND_LINKS=/release/pip PIP_QUIET=1 follow 'Python and TypeScript' pip

	block sdk/python/README.md Quickstart python >shop.py
	sdk_quickstart python shop.py
}

use_npm() {
	cp /release/{*.tgz,checksums.txt} .
	follow 'Check a download'
	cp -r /release/npm/node_modules . # only the dependencies
	npm_config_offline=true npm_config_progress=false follow 'Python and TypeScript' npm

	block sdk/typescript/README.md Quickstart js >refund.mjs
	sdk_quickstart node refund.mjs
}

use_images() {
	# Inside a container, Podman gets no overlay file system, network or cgroup of its own.
	export STORAGE_DRIVER=vfs
	local run=(podman run --network host --cgroups disabled --cap-drop all --read-only)
	for image in /release/*.image; do expect Loaded podman load --input "$image"; done

	expect '' "${run[@]}" --detach --name dev localhost/bizra dev --traffic --http 0.0.0.0:8420
	await 'federation of 4 regions is up' podman logs dev

	local client=("${run[@]}" --volume client:/var/lib/bizra --workdir /var/lib/bizra --env BIZRA_NODE=http://127.0.0.1:8420)
	expect '' "${client[@]}" localhost/bizra keygen --out agent.key
	expect attested "${client[@]}" localhost/bizra session open s1 --key agent.key --wait attested
	expect entries "${run[@]}" --volumes-from dev localhost/bizra-lake export /var/lib/bizra/lake \
		--node http://127.0.0.1:8420 --federation /var/lib/bizra/.bizra-dev/federation.json
	expect '' podman stop dev

	expect 'invariants +all [0-9]+ held' "${run[@]}" localhost/bizra-sim --nodes 40 --html=
}

# as_written FILE HEADING runs the first block of shell commands in a section of a cluster guide.
as_written() {
	local commands
	commands=$(block "docs/cluster/$1" "$2" sh)
	echo "\$ $commands"
	eval "$commands"
}

# audit_metrics prints the results that audits have reported to the service.
audit_metrics() {
	local token
	token=$(as_ada bizra access token --name "metrics-$RANDOM" --role agent 2>/dev/null)
	exec 3<>/dev/tcp/127.0.0.1/8420
	printf 'GET /metrics HTTP/1.0\r\nHost: 127.0.0.1\r\nAuthorization: Bearer %s\r\n\r\n' "$token" >&3
	sed -En 's/^bizra_audit_timestamp_seconds.result="(.*)",source="(.*)". [1-9].*/\2 \1/p' <&3 | sort | paste -sd ,
}

# add_voter NAME PORT starts another voter, as a transient unit.
add_voter() {
	local line
	line=$(as_ada timeout 5 bizra invite voter --name "$1" 2>&1 | grep -Eom 1 'bz1[[:graph:]]+') || true
	systemd-run --quiet --unit "$1" bizra node --join "$line" --data-dir "/srv/$1" --listen "127.0.0.1:$2" --http ''
	expect 'is now a voter' as_ada bizra access accept "$1" --yes
}

check_weekly_audit() {
	as_written backup.md 'Schedule a weekly check'
	expect 'Mon .*bizra-audit.service' systemctl list-timers 'bizra-audit@*'

	expect '' systemctl start bizra-audit
	expect '^backup passed,node passed$' audit_metrics

	add_voter second 4421
	add_voter third 4422
	await healthy bizra status
	expect '' systemctl start bizra-audit
	expect '^backup passed,node passed$' audit_metrics

	systemctl stop bizra-backup
	local tile=(/var/backups/bizra/tile/entries/000.p/*)
	cp -p "${tile[0]}" ~/tile
	echo damage >"${tile[0]}"
	status=1 expect '' systemctl start bizra-audit
	expect '^backup failed,backup passed,node passed$' audit_metrics
	cp -p ~/tile "${tile[0]}"
}

# check_restore loses every voter, and follows the guide on a server with only the package.
check_restore() {
	expect '' as_ada bizra session step before --command true
	expect '' sudo -u bizra bizra ledger backup --out /var/backups/bizra
	systemctl disable --now bizra
	systemctl stop second third
	find /var/lib/bizra -mindepth 1 -delete
	sed -i '/^init:/d' /etc/bizra/node.yaml
	chown -R root: /var/backups/bizra

	cd /root
	cp "$(find ~ada -name acme-eu-recovery.key)" ~ada/.bizra/contexts/*/federation.json .
	local heading='Restore a region from a backup' recover
	recover=$(block docs/cluster/backup.md "$heading" 'console hosts' | sed -n 's/^new\$ //p')
	status=1 expect 'sudo -u bizra' ${recover#sudo -u bizra } --yes
	as_written backup.md "$heading"
	expect 'Recovered region eu.*systemctl enable --now bizra' $recover --yes

	systemctl enable --now bizra
	await 'listening eu-restored /ip4/[[:graph:]]+' journalctl -u bizra
	expect '' as_ada bizra login --node "$(await '/ip4/127.0.0.1/tcp/[^"]+' bizra status --json)"
	expect 'open again' as_ada bizra region reopen --yes
	expect '' as_ada bizra bundle --session before --out before.json
	systemctl restart bizra-backup
	await 'region eu of acme' journalctl -u bizra-backup --invocation 0
	cd /release
}

# expect_stopped STATUS ADVICE restarts the service, which must stay down, and asks the doctor.
expect_stopped() {
	systemctl restart bizra
	await '^failed$' systemctl is-active bizra
	expect "^$1\$" systemctl show --value --property ExecMainStatus bizra
	await "$2" journalctl -u bizra --invocation 0
	status=1 expect "$2" bizra doctor
}

check_invalid_files() {
	cd /root
	cp -p /etc/bizra/node.yaml /var/lib/bizra/federation.json .
	echo 'min-free: many' >>/etc/bizra/node.yaml
	expect_stopped 2 'must be an integer'
	cp -p node.yaml /etc/bizra

	sed -i 's/"refusals_per_minute":60/"refusals_per_minute":61/' /var/lib/bizra/federation.json
	expect_stopped 6 'federation.json is damaged'
	cp -p federation.json /var/lib/bizra

	expect '' openssl req -x509 -newkey ed25519 -nodes -subj /CN=eu -days 90 -out tls.crt -keyout tls.key
	block docs/cluster/operations.md 'Enable TLS (HTTPS)' yaml >>/etc/bizra/node.yaml
	cp tls.crt tls.key /etc/bizra
	status=1 expect 'cannot read /etc/bizra/tls.key' bizra node --check-config --config /etc/bizra/node.yaml
	status=1 expect 'cannot read /etc/bizra/tls.key' bizra doctor
	as_written operations.md 'Enable TLS (HTTPS)'
	as_written operations.md 'Run as a systemd service'
	await 'listening [^ ]+ [^ ]+ https://' journalctl -u bizra
	cd /release
}

check_deb() {
	export HOME=/root # a service has none
	DEBIAN_FRONTEND=noninteractive follow 'Debian and Red Hat' apt | cat # without a progress bar
	expect '' ls /usr/share/doc/bizra/{THIRD_PARTY_NOTICES,docs/cluster/operations.md} /usr/share/man/man1/bizra-node.1
	expect '' ls /usr/share/{bizra,doc/bizra/deploy}/monitoring/{alerts.yaml,dashboards/system-health.json}
	as_ada quickstarts

	echo 'init: acme/eu' >>/etc/bizra/node.yaml
	systemctl enable --now bizra
	local line
	line=$(await 'bz1[[:graph:]]+' journalctl -u bizra)
	expect 'Created acme/eu' as_ada bizra login "$line"
	expect '^bizra$' stat --format %U "/proc/$(systemctl show --value --property MainPID bizra)"
	expect '' systemctl reload bizra

	systemctl enable --now bizra-backup
	await 'region eu of acme: [0-9]+ entr(y|ies)' journalctl -u bizra-backup
	expect valid runuser --user bizra -- bizra ledger audit --backup /var/backups/bizra

	check_weekly_audit
	check_restore
	check_invalid_files

	# An upgrade keeps the region, and a removal keeps its data.
	expect '' dpkg --install ./*_"$(dpkg --print-architecture)".deb
	await 'operator +.*active' as_ada bizra access list
	expect '' dpkg --remove bizra
	expect '^inactive$' systemctl show --value --property ActiveState bizra
	expect '^inactive$' systemctl show --value --property ActiveState bizra-backup
	expect '^inactive$' systemctl show --value --property ActiveState bizra-audit@Mon.timer
	status=1 expect '' test -L /etc/systemd/system/timers.target.wants/bizra-audit@Mon.timer
	expect '' ls /var/lib/bizra/node.key
}

check_rpm() {
	# On Debian, the database of rpm is empty, so it knows of no shell for the package's scripts.
	rpm() { command rpm --nodeps "$@"; }
	follow 'Debian and Red Hat' rpm
	expect '' runuser --user bizra -- bizra node --check-config --config /etc/bizra/node.yaml
	as_ada quickstarts

	expect '' rpm --erase bizra
	status=1 expect '' test -e /usr/bin/bizra
}

if [ "$EUID" != 0 ]; then # as_ada has called
	"$@"
	exit
fi

[ "${container:-}" = systemd-nspawn ] || [ -e /run/host/container-manager ] || fail "this changes the system: run check.sh"
! command -v go bizra || fail "this system is not empty"
useradd --create-home --shell /bin/bash ada
cd /release

case $1 in
deb | rpm) "check_$1" ;;
images)
	# Linux lets a user mount /proc only while one is mounted of which no part is hidden.
	mount -t proc proc /mnt
	as_ada use_images
	;;
*) as_ada "use_$1" ;;
esac
echo "PASS $1"
