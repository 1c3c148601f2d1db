#!/bin/sh
set -e
systemd-sysusers bizra.conf 2>/dev/null || getent passwd bizra >/dev/null ||
	useradd --system --user-group --home-dir /var/lib/bizra --shell /usr/sbin/nologin bizra
install -d -m 0700 -o bizra -g bizra /var/lib/bizra
[ -e /var/backups/bizra ] || install -d -m 0700 -o bizra -g bizra /var/backups/bizra
# The configuration may contain an invitation code, which is a secret.
chgrp bizra /etc/bizra/node.yaml && chmod 0640 /etc/bizra/node.yaml
if [ ! -e /var/lib/bizra/node.key ]; then
	echo "Add one line to /etc/bizra/node.yaml: 'init: acme/eu' on the first server, or 'join: CODE' on the others."
	echo "Then run 'systemctl enable --now bizra'. Run 'journalctl -u bizra' to see what the server is waiting for."
	echo "For backups, mount a disk at /var/backups/bizra on one voter, and run 'systemctl enable --now bizra-backup'."
	echo "For a weekly check, run 'systemctl enable --now bizra-audit@Mon.timer', with another day on each voter."
fi
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload
	# After an upgrade, restart the node so that it uses the new binary. If it fails to start, see its log; the installation still succeeds.
	systemctl try-restart bizra.service bizra-backup.service || true
fi
