package operate

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/internal/periodic"
)

// Version2State is the first state version that accepts a policy with version: 2.
const Version2State = 5

const (
	// A node that has just started has not heard from the other regions yet. Up to 25 regions report every 30 s,
	// but a first report may be due before its region has a leader or knows its version.
	reportsTimeout = 65 * time.Second
	reportsPoll    = 250 * time.Millisecond
)

// CheckVersion2 fails unless every region can run a policy with version: 2. One that cannot would go on allowing calls
// under the old policy.
func (o *Operator) CheckVersion2(ctx context.Context) error {
	for deadline := time.Now().Add(reportsTimeout); ; {
		status, err := o.Client.Status(ctx)
		if err != nil {
			return fmt.Errorf("check that every region can run a policy with version: 2: %w", err)
		}

		var older, silent []string
		for _, name := range slices.Sorted(maps.Keys(status.StateVersion.Regions)) {
			switch version := status.StateVersion.Regions[name]; {
			case slices.Contains(o.Upgraded, name):
			case version == 0:
				silent = append(silent, "region "+name)
			case version < Version2State:
				older = append(older, "region "+name)
			}
		}

		const refusal = "nothing changed, because a policy with version: 2 needs state version 5 in every region"
		switch {
		case len(older) > 0:
			return fmt.Errorf("%s: upgrade every voter of %s", refusal, strings.Join(older, " and "))
		case len(silent) == 0 && status.StateVersion.Active < Version2State:
			return fmt.Errorf("%s: region %s activates it about a minute after all its voters are upgraded; "+
				"see `bizra status`", refusal, status.Region)
		case len(silent) == 0:
			return nil
		case time.Now().After(deadline):
			return fmt.Errorf("%s, and %s has not reported its version: see `bizra status`",
				refusal, strings.Join(silent, " or "))
		}

		if err := periodic.Sleep(ctx, reportsPoll); err != nil {
			return err
		}
	}
}
