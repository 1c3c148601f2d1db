package twins

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// statusOfA returns what a node reports about region a.
func statusOfA(n *world.Node) wire.RegionStatus {
	status, _ := n.Running().Status()
	for _, region := range status.Regions {
		if region.Region == "a" {
			return region
		}
	}
	return wire.RegionStatus{}
}

// Only a lies. Its ledger is certified by a, c and d. It gets b's vote for a longer fork, and serves that fork as a
// snapshot with these two signatures. Operators confirm what nodes report as certified, so no node may report the fork.
func TestSnapshot_VoteIsNeverReportedAsCertificate(t *testing.T) {
	for victim, change := range map[string]string{
		"e": "fresh:1 join catchup serve:1:e",
		"b": "rekey:c @lose catchup serve:1:b",
	} {
		t.Run(victim, func(t *testing.T) {
			if victim == "b" {
				check.E2E(t)
			}

			var fork checkpoint.TreeHead
			line := "initial:4 age:0 twin:0 cut:b show:1:b write:0:2 write:1:4 hide:all heal @forge " + change +
				" wait:60 @check"

			runWithCustomSteps(t, 4, line, customSteps{
				"@forge": func(r *runner) (err error) {
					fork, err = snapshotWithVoteOfB(r, r.copies[1])
					return err
				},
				"@lose": func(r *runner) error {
					b := r.world.Voters("b")[0]
					r.checks.recordCrash(b)
					return b.RestartWithoutMirror(r.ctx, "a")
				},
				"@check": func(r *runner) error {
					status := statusOfA(r.world.Leader(victim))

					// The mirror of b vouches for the fork. Its vote under the previous keys is not enough.
					if imported := status.Size >= fork.Size; imported != (victim == "e") {
						t.Errorf("the mirror has %d entries, want the snapshot with %d only in e", status.Size, fork.Size)
					}
					if status.Certificate == fork.String() {
						t.Errorf("region %s reports the fork %s as certified", victim, fork)
					}
					return nil
				},
			})
		})
	}
}

// snapshotWithVoteOfB makes a copy of region a write a snapshot at its last checkpoint, which only b has cosigned.
func snapshotWithVoteOfB(r *runner, fork *world.Twin) (head checkpoint.TreeHead, err error) {
	liar := fork.Voters[0]
	var unsigned *entry.UnsignedCheckpoint
	err = liar.Read(func(v *fsm.View) (err error) {
		unsigned, err = v.LastCheckpoint()
		return err
	})
	if err != nil {
		return head, err
	}

	point := unsigned.Checkpoint()
	head = checkpoint.HeadOf(point)
	if statusOfA(r.world.Leader("b")).Lock != head.String() {
		return head, errors.New("b has not voted for the fork")
	}

	// The liar has received this cosignature. Signing it again is simpler than reading it from the network.
	note, err1 := checkpoint.Sign(point, r.world.Fed.LogKeys["a"])
	line, err2 := certificate.Cosign(point.Body(), "b", r.world.Fed.Cosign["b"], time.Now().Unix())
	err3 := fork.Stop()
	err4 := world.AppendRaftCommands(fork.Voters, [][]byte{fsm.EncodeCertify(unsigned.Number, append(note, line...))})

	// Without a snapshot, the node writes one when it prunes.
	err5 := filepath.WalkDir(liar.Dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".snapshots") {
			return err
		}
		if err := os.RemoveAll(path); err != nil {
			return err
		}
		return fs.SkipDir
	})
	r.startCopy(fork)
	r.sleep(3 * time.Second)
	liar.Running().Prune(r.ctx)
	return head, errors.Join(err1, err2, err3, err4, err5)
}

// Only the initial region a lies, and only once there are four regions. One of b's voters has been down since b joined,
// and still trusts version 2, under which the signature of a is enough. It must not import a's invented snapshot, or
// vouch for it when region e joins.
func TestSnapshot_StaleVoterImportsNoForgery(t *testing.T) {
	check.E2E(t)
	const line = "voters:3 fork:0 age:1 @admit wait:15 catchup @stop show:0:b join wait:0 join write:0:1 " +
		"@start wait:60 @check @reconnect show:0:b wait:30 catchup fresh:1 join catchup wait:60 @check"

	var stale *world.Node
	runWithCustomSteps(t, 1, line, customSteps{
		"@admit": func(r *runner) error {
			r.proxy.Connect("b", nil, nil)
			next := r.world.Fed.Document.Next()
			next.Regions = append(next.Regions, r.world.NewRegion("b"))
			if _, err := r.propose(next, 5*time.Second); err != nil {
				return err
			}

			r.world.Fed.Document = next
			return r.world.StartRegion(r.ctx, "b")
		},
		"@stop": func(r *runner) error {
			for _, n := range r.world.Voters("b") {
				if n != r.world.Leader("b") {
					stale = n
				}
			}
			return stale.Stop()
		},
		"@start": func(r *runner) error { // it reaches only the liar's fork
			r.world.Partition("stale", func(from, to *world.Node) bool {
				return (from == stale || to == stale) && !r.isLiar(from.Region) && !r.isLiar(to.Region)
			})
			r.proxy.SetGreeter(r.copies[1])
			r.proxy.Connect("b", r.copies[1], nil)
			return stale.Start(r.ctx)
		},
		"@reconnect": func(r *runner) error {
			r.world.Partition("stale", nil)
			r.proxy.SetGreeter(r.copies[0])
			return nil
		},
		"@check": func(r *runner) error {
			for _, n := range r.honestNodes() {
				if n != stale && n.Region != "e" {
					continue
				}
				if size := statusOfA(n).Size; size >= ledger.TileWidth { // only the fork is that long
					t.Errorf("%s has imported %d invented entries", n.Name(), size)
				}
			}
			return nil
		},
	})
}
