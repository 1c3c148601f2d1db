package recovery

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/protocol/grant"
)

const otherSurvivorAdvice = "recover the region on another node, or from a backup into an empty directory"

// survivorState is what the working copy says about the region and the survivor. Any fetched entry can change it, so
// read it where it is used, and do not keep it.
type survivorState struct {
	voters    []registry.Voter
	self      *registry.Voter // nil unless the survivor is one of them
	revoked   bool            // the survivor's grant
	needsKeys bool            // the region signs nothing, even if all its voters run
}

func (r *Recovery) readSurvivorState() (survivorState, error) {
	key := r.dataDir.NodeKey.Public()
	return fsm.Query(r.machine, func(v *fsm.View) (s survivorState, err error) {
		if s.voters, err = v.Voters(); err != nil {
			return s, err
		}
		if i := slices.IndexFunc(s.voters, func(voter registry.Voter) bool { return voter.NodeKey == key }); i >= 0 {
			s.self = &s.voters[i]
		}

		held, err := v.Registry().GrantByKey(key)
		if err != nil && !errors.Is(err, store.ErrNotFound) {
			return s, err
		}
		s.revoked = err == nil && held.State == grant.Revoked

		s.needsKeys, err = v.Documents().NeedsKeys()
		return s, err
	})
}

// canStart reports whether it would help the region to start this node as it is.
func (r *Recovery) canStart(s survivorState) bool {
	return r.dataDir.Votes() && s.self != nil && !s.needsKeys && !r.stale
}

// hasNewNodeKey reports whether the survivor's key is damaged, and the ledger does not list a copy. Under its new key,
// it replaces a voter, as a read replica does.
func (r *Recovery) hasNewNodeKey(s survivorState) bool {
	return s.self == nil && slices.Contains(r.Report.Replaced, datadir.FileNodeKey)
}

// checkSurvivor names the survivor in the report. It refuses one that the ledger does not allow to vote, before the
// operator is asked.
func (r *Recovery) checkSurvivor() error {
	standing, err := r.readSurvivorState()
	if err != nil {
		return err
	}

	r.Report.ReadReplica = !r.dataDir.Votes()
	r.Report.Survivor = cmp.Or(r.dataDir.Identity.Name, setup.RestoredName(r.dataDir.Identity.Region))

	switch {
	case standing.self != nil:
		r.Report.Survivor = standing.self.Name
	case r.dataDir.Votes() && !r.hasNewNodeKey(standing):
		return fmt.Errorf("%s is no longer a voter of its region, and its key can never vote again: %s",
			r.Report.Survivor, otherSurvivorAdvice)
	case standing.revoked:
		return fmt.Errorf("access for %s was revoked, so it cannot become a voter: %s",
			r.Report.Survivor, otherSurvivorAdvice)
	}
	return nil
}

// entryAheadMax is how far a read replica's uncertified entries may be ahead of this machine's clock.
const entryAheadMax = time.Minute

// checkEntryTimes refuses a read replica whose ledger ends in the future. While its voters are down, a read replica
// follows other read replicas, and some entries have no signature. Log time never goes back, so one forged entry would
// misdate all later ones.
func (r *Recovery) checkEntryTimes() error {
	if r.dataDir.Votes() {
		return nil
	}

	return fsm.WithView(r.machine, func(v *fsm.View) error {
		certified, _, err := v.LatestCertificate()
		if err != nil {
			return err
		}

		// A certified time counts even if it is ahead.
		trustedMillis := r.cfg.Env.Wall().UnixMilli()
		if certified != nil {
			trustedMillis = max(trustedMillis, certified.TimeMillis)
		}
		if v.LogTimeMillis() <= trustedMillis+entryAheadMax.Milliseconds() {
			return nil
		}

		return fmt.Errorf("this read replica has uncertified entries that are dated in the future, up to %s, so "+
			"they may be forged. If this machine's clock is right, %s",
			time.UnixMilli(v.LogTimeMillis()).UTC().Format(time.RFC3339), otherSurvivorAdvice)
	})
}
