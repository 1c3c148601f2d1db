#!/bin/sh
set -e
systemd-sysusers bizra.conf 2>/dev/null || getent passwd bizra >/dev/null ||
	useradd --system --user-group --home-dir /var/lib/bizra --shell /usr/sbin/nologin bizra
install -d -m 0700 -o bizra -g bizra /var/lib/bizra
# The options may have an invitation, which is secret.
chgrp bizra /etc/bizra/node.yaml && chmod 0640 /etc/bizra/node.yaml
if [ ! -e /var/lib/bizra/node.key ]; then
	echo "Add one line to /etc/bizra/node.yaml: 'init: acme/eu' on the first server, or 'join: LINE' on another."
	echo "Then run 'systemctl enable --now bizra'. 'journalctl -u bizra' says what the server waits for."
fi
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload
	# After an upgrade, the running node must use the new program. If it cannot start, its log says why; the package is installed all the same.
	systemctl try-restart bizra.service || true
fi
