package setup

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/protocol/federation"
)

// NewReadReplica creates a key and a data directory in the region of an operator or a recovery key, for a backup to be
// restored in. The node has no rights until the region is recovered from it. An interrupted call can be repeated.
func NewReadReplica(d *federation.Document, operator federation.Key, dir string) error {
	at := slices.IndexFunc(d.Regions, func(r federation.Region) bool {
		return r.IsOperator(operator) || r.IsRecoveryKey(operator)
	})
	if at < 0 {
		return fmt.Errorf("--operator-key: %v is not an operator of any region in version %d of the document of %s: "+
			"use the key of a listed operator, or the latest federation document (%s in any node's data directory)",
			operator, d.Version, d.Name, datadir.FileDocument)
	}

	region := d.Regions[at].Name
	name := DirName(dir)
	if !strings.HasPrefix(name, region+"-") || !federation.IsName(name) {
		name = RestoredName(region)
	}

	dataDir, _, err := datadir.LockNew(dir)
	if err != nil {
		return err
	}
	if dataDir.Identity.Region != "" {
		return errors.Join(fmt.Errorf("%s is already a node's data directory", dir), dataDir.Unlock())
	}

	who := datadir.Identity{Version: datadir.FormatVersion, Name: name, Region: region, Role: datadir.RoleReadReplica}
	return errors.Join(dataDir.SaveReadReplica(who, d), dataDir.Unlock())
}

// RestoredName names the voter of a recovered region that has no suitable name of its own.
func RestoredName(region string) string { return region + "-restored" }
