package connect

import (
	"log/slog"

	"github.com/bizra/bizra/pci"
)

// Lease returns the lease of the connection's key. Without a line, it cannot join again after a lapse.
func (c *Connection) Lease(key pci.Signer, line *Invitation) *Lease {
	return &Lease{Host: c.host, Key: key, Voters: c.voters, Invitation: line, Log: slog.New(slog.DiscardHandler)}
}
