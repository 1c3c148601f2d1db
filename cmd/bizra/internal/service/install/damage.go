package install

import (
	"fmt"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/cmd/bizra/internal/service/servicedir"
	"github.com/bizra/bizra/node/datadir"
)

// findDamage returns the known damage to this machine's region, with the command that repairs it. The service would
// report it only in its log. In a team, the service does not use that region.
func (h Config) findDamage() error {
	if !servicedir.HasRegion(h.Dir) || h.Dir.Has(settings.FileTeam) {
		return nil
	}

	err := checkRegion(h.Dir.Path(homedir.Region))
	if err != nil && h.Dir.ServicePID() != 0 {
		return fmt.Errorf("%w. If the service is still running, first stop it with `bizra down`", err)
	}
	return err
}

func checkRegion(dir string) error {
	region, err := datadir.Open(dir)
	if err != nil {
		return err
	}

	// Open accepts damage to a key that has replaced an earlier one.
	if _, err := region.RegionKeys(region.Document); datadir.IsDamaged(err) {
		return err
	}
	return datadir.Rejection(dir)
}
