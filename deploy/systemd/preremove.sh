#!/bin/sh
set -e
# dpkg passes "remove"; rpm passes the number of versions that remain. An upgrade leaves the node running.
if [ -d /run/systemd/system ] && { [ "$1" = remove ] || [ "$1" = 0 ]; }; then
	systemctl stop 'bizra-audit@*.timer' bizra-audit.service
	systemctl disable bizra-audit@.timer
	systemctl disable --now bizra-backup.service bizra.service
fi
