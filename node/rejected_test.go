package node

import (
	"errors"
	"fmt"
	"io/fs"
	"syscall"
	"testing"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p/discover"
)

func TestRecordFailure_RejectsOnlyStaleOrDamagedDataDir(t *testing.T) {
	syscallError := func(errno syscall.Errno) error { return &fs.PathError{Op: "open", Path: "file", Err: errno} }

	for name, c := range map[string]struct {
		err      error
		rejected bool
	}{
		"an older copy":            {region.NewOlderCopyError(1, 2, "id", "a-2"), true},
		"left behind":              {&region.ClaimError{By: "id", Err: voters.ErrAbandoned}, true},
		"another seal":             {&voters.Divergence{}, true},
		"a changed file":           {pebblestore.ErrDamaged, true},
		"a changed record":         {fsm.ErrCorrupt, true},
		"lost attachments":         {attachmentstore.ErrDamaged, true},
		"another result":           {errors.Join(follow.ErrDiverged, fsm.ErrDiverged), true},
		"a program that is old":    {&fsm.VersionError{}, false},
		"a rejected genesis":       {follow.ErrDiverged, false},
		"a clone":                  {voters.ErrDuplicateKey, false},
		"a full disk":              {errors.Join(pebblestore.ErrFailed, syscallError(syscall.ENOSPC)), false},
		"too many open files":      {errors.Join(pebblestore.ErrFailed, syscallError(syscall.EMFILE)), false},
		"a failed read, as damage": {errors.Join(fsm.ErrDiverged, syscallError(syscall.EIO)), false},
	} {
		t.Run(name, func(t *testing.T) {
			f := &failureHandler{dataDir: &datadir.DataDir{Dir: t.TempDir()}}
			err := f.recordFailure(fmt.Errorf("%w: %w", region.ErrFailed, c.err))

			rejectedNow := errors.Is(err, datadir.ErrRejected)
			staysDown := errors.Is(datadir.Rejection(f.dataDir.Dir), datadir.ErrRejected)
			if rejectedNow != c.rejected || staysDown != c.rejected {
				t.Errorf("rejected now: %t, at the next start: %t; want %t (%v)", rejectedNow, staysDown, c.rejected, err)
			}
		})
	}
}

func TestRecordFailure_StopsRestartsWithoutRejecting(t *testing.T) {
	for _, cause := range []error{pebblestore.ErrFormat, discover.ErrDamaged, documents.ErrUnrelated} {
		f := &failureHandler{dataDir: &datadir.DataDir{Dir: t.TempDir()}}
		if err := f.recordFailure(cause); !errors.Is(err, datadir.ErrUnusable) || f.checkNotRejected() != nil {
			t.Errorf("%v becomes %v, want ErrUnusable and no rejection", cause, err)
		}
	}
}

// Operators may replace that leader later, and the disk must then still keep the proofs that only it has.
func TestRecordFailure_NamesNoClaimantForLostEntries(t *testing.T) {
	f := &failureHandler{dataDir: &datadir.DataDir{Dir: t.TempDir()}}
	_ = f.recordFailure(&region.ClaimError{By: "id", Err: region.ErrLeaderLacksEntries})

	if err := f.checkNotRejected(); !errors.Is(err, datadir.ErrRejected) {
		t.Fatalf("the next start gives %v, want a rejection", err)
	}
	if rejection, _ := errors.AsType[*datadir.RejectionError](datadir.Rejection(f.dataDir.Dir)); rejection.Claimant != "" {
		t.Errorf("the rejection names the claimant %q, want none", rejection.Claimant)
	}
}
