package setup

import (
	"fmt"

	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

// NewReadReplica creates a key and a data directory in the region of an operator or a recovery key, for a backup to be
// restored in. The node has no rights until it uses an invitation, or the region is recovered from it.
func NewReadReplica(d *federation.Document, operator federation.Key, dir string) error {
	for _, r := range d.Regions {
		if r.IsOperator(operator) || r.RecoveryKey == operator {
			who := datadir.Identity{Version: 1, Name: DirName(dir), Region: r.Name, Role: datadir.RoleReadReplica}
			h := newHome{who, map[string]*pci.PrivateKey{datadir.FileNodeKey: newKey()}}
			return fillNewDir(dir, func() error { return h.write(dir, d) })
		}
	}
	return fmt.Errorf("--operator-key: %v is not an operator of any region in version %d of the document of %s: "+
		"use the key of one that it lists, or the newest document, which is %s in the home of any node",
		operator, d.Version, d.Name, datadir.FileDocument)
}
