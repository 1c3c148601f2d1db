package status

import (
	"context"
	"time"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	clockCheckInterval = time.Minute
	logTimeAheadMin    = time.Minute // less is gone within two minutes
)

// clockWatch is what the node's log has said about the time.
type clockWatch struct {
	compared     time.Time
	wrong        bool
	logTimeAhead bool
}

// clockAhead returns how far this node's clock is ahead of the median of the voters. ok is false if none has responded.
func clockAhead(vitals []peerStatus, votes bool) (ahead time.Duration, ok bool) {
	var others []time.Duration
	for _, v := range vitals {
		if v.hasClock() {
			others = append(others, v.ahead)
		}
	}
	if len(others) == 0 {
		return 0, false
	}

	if votes {
		others = append(others, 0)
	}
	return -region.MedianClock(others), true
}

// watchClocks logs when this node's clock goes wrong or is right again, and when log time is ahead.
func (rp *Reporter) watchClocks(ctx context.Context, said *clockWatch, ledger *wire.LedgerStatus) {
	isAhead := ledger.AheadMillis > 0
	if isAhead && !said.logTimeAhead {
		rp.Logger.Warn("log time is ahead of the region's clock and is running at half speed; check the clocks",
			"by", time.Duration(ledger.AheadMillis)*time.Millisecond, "until", ledger.AheadUntil.String())
	}
	said.logTimeAhead = isAhead

	if time.Since(said.compared) < clockCheckInterval {
		return
	}
	ahead, ok := clockAhead(rp.fetchPeerStatuses(ctx), rp.Roster.Raft() != nil)
	if !ok {
		return
	}

	wrong := ahead.Abs() > region.ClockOffMax
	switch {
	case wrong && !said.wrong:
		rp.Logger.Warn("clock skew detected between this node and the voters; synchronize the clocks, for "+
			"example with chrony",
			"ahead", ahead.Round(time.Second))
	case said.wrong && !wrong:
		rp.Logger.Info("this node's clock is back in sync with the voters")
	}
	said.compared = time.Now()
	said.wrong = wrong
}

// addLogTimeAhead says how far log time is ahead, and until when. It starts from the leader's clock in the last entry,
// so that a node whose own clock is behind reports nothing.
func addLogTimeAhead(ledger *wire.LedgerStatus, v *fsm.View, now time.Time) {
	// Log time runs at half speed, so the clock needs twice the difference to catch up.
	until := v.LogTimeMillis() + v.AheadMillis()
	ahead := min(v.AheadMillis(), (until-now.UnixMilli())/2)
	if ahead >= logTimeAheadMin.Milliseconds() {
		ledger.AheadMillis = ahead
		ledger.AheadUntil = outcome.Time(min(until, printableMillisMax))
	}
}

// logTimeAhead returns a status with only the fields of [addLogTimeAhead].
func (rp *Reporter) logTimeAhead() (ledger wire.LedgerStatus, err error) {
	err = rp.readIfOpen(func(v *fsm.View) error {
		addLogTimeAhead(&ledger, v, rp.Wall())
		return nil
	})
	return ledger, err
}
