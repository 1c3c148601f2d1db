package status

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/test/kit/check"
)

// fakeSigner is another region, as the leader of this one sees it.
type fakeSigner struct {
	watch    signerWatch
	size     int64 // of this region's latest checkpoint
	cosigned int64
	replayed int64
	leader   peer.ID
	requests int
}

// run calls step before each round for a duration, and returns in how many rounds the region was not signing.
func (f *fakeSigner) run(duration time.Duration, step func()) (alarms int) {
	for range duration / SignersInterval {
		step()
		f.watch.update(signerRound{
			regions:  []attest.RegionStatus{{Region: "d", Cosigned: f.cosigned}},
			latest:   &checkpoint.Checkpoint{Size: f.size},
			leaderOf: func(string) peer.ID { return f.leader },
			canVouch: func(_ peer.ID, point *checkpoint.Checkpoint) bool {
				f.requests++
				return point.Size <= f.replayed
			},
		})
		alarms += len(f.watch.listNotSigning())
		<-time.After(SignersInterval)
	}
	return alarms
}

func TestSignerWatch_RaisesNoFalseAlarm(t *testing.T) {
	for name, c := range map[string]struct {
		step        func(*fakeSigner)
		requestsMax int
	}{
		"idle":      {func(*fakeSigner) {}, 1},
		"cosigning": {func(f *fakeSigner) { f.cosigned, f.size = f.size, f.size+1 }, 0},
		"30 s slow": {func(f *fakeSigner) { f.replayed, f.size = f.size-2, f.size+1 }, 60},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := &fakeSigner{size: 10, replayed: 10, leader: "d-1"}
			if alarms := f.run(10*time.Minute, func() { c.step(f) }); alarms > 0 || f.requests > c.requestsMax {
				t.Errorf("%s: %d alarms and %d requests, want none and at most %d", name, alarms, f.requests, c.requestsMax)
			}
		})
	}
}

func TestSignerWatch_ReportsRegionUntilItRecovers(t *testing.T) {
	for name, fail := range map[string]func(*fakeSigner){
		"stops replaying":       func(f *fakeSigner) { f.size++ },
		"stops before idling":   func(f *fakeSigner) { f.size = 11 },
		"leaderless while idle": func(f *fakeSigner) { f.leader = "" },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := &fakeSigner{size: 10, cosigned: 10, replayed: 10, leader: "d-1"}
				check.Equal(t, f.run(time.Minute, func() { fail(f) }), 0)
				check.Equal(t, f.run(5*time.Minute, func() { fail(f) }), 30)
				check.Equal(t, f.run(time.Minute, func() { f.leader, f.replayed = "d-2", f.size }), 0)
			})
		})
	}
}
