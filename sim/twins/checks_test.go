package twins

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/recovery"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sim/internal/invariant"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// TestChecker_DetectsViolationOfEachInvariant plants one violation in each run. Without it, a search that finds nothing
// might only have checks that cannot fail.
func TestChecker_DetectsViolationOfEachInvariant(t *testing.T) {
	check.E2E(t)
	const (
		forked     = "twin:0 write:0:2 write:1:2"
		readmitted = "write:0:1 backup:0 write:0:2 readmit"
	)
	regionB := scheduleStep{name: "b", numbers: []int{0}}

	for _, c := range []struct {
		name, schedule, invariant, want string
		plant                           func(r *runner) error
	}{
		{"a region cosigns two forks", forked, InvariantCosignatures, "are different ledgers", func(r *runner) error {
			plantSignatures(r, "a", "b", ledgerOfCopy(r, 0), ledgerOfCopy(r, 1))
			return nil
		}},
		{"a region cosigns what no ledger has", forked, InvariantCosignatures, "no observed ledger", func(r *runner) error {
			plantSignatures(r, "a", "b", ledgerOfCopy(r, 0), invariant.Prefix{Size: 99})
			return nil
		}},
		{"a quorum certifies two forks", forked, invariant.Contradiction, "a quorum signed two", func(r *runner) error {
			plantSignatures(r, "a", byQuorum, ledgerOfCopy(r, 1))
			return nil
		}},
		{"a node accepts a forgery", "", invariant.Contradiction, "b-1 accepted an invalid", func(r *runner) error {
			r.checks.recordCertificate(r.world.Voters("b")[0], []byte("forged"), &checkpoint.Checkpoint{Size: 1})
			return nil
		}},
		{"a generation replaces what it keeps", readmitted, InvariantKeeps, "retained by version 2", func(r *runner) error {
			plantSignatures(r, "a", "b", invariant.Prefix{Size: r.kept.Entries, Root: merkle.Hash{1}})
			return nil
		}},
		{"nobody has accepted a loss", readmitted, InvariantLoss, "gave up only 0", func(r *runner) error {
			clear(r.checks.acceptedLoss)
			return nil
		}},
		{"a mirror starts on a fork", "keep:3 days:6", InvariantSnapshots, "does not start on", func(r *runner) error {
			plantSignatures(r, "b", byQuorum, invariant.Prefix{Size: 1, Root: merkle.Hash{1}})
			return nil
		}},
		{"a mirror has lost entries", forked, InvariantRetention, "b-1 has deleted", func(r *runner) error {
			r.checks.holdings[mirrorKey{r.world.Voters("b")[0], "a"}] = []mirroredRange{{end: ledgerOfCopy(r, 1)}}
			return nil
		}},
		{"a reverted region commits", "", InvariantOldDisks, "a second time", func(r *runner) error {
			r.world.SetMisbehavior("b", &world.Misbehavior{})
			return r.revertRegion(regionB)
		}},
		{"a reverted region fails for another reason", "", InvariantOldDisks, "reports lost entries", func(r *runner) error {
			const startWithOldDisk = 3
			r.world.SetMisbehavior("b", &world.Misbehavior{})
			r.world.Config.Configure = func(n *world.Node, cfg *node.Config) {
				n.Machine.DiskFull.Store(n.Starts == startWithOldDisk)
				r.configure(n, cfg)
			}
			return r.revertRegion(regionB)
		}},
		{"a stale voter starts", "voters:3", InvariantOldDisks, "restarted from a stale disk", func(r *runner) error {
			r.world.SetMisbehavior("b", &world.Misbehavior{})
			return r.revertVoter(regionB)
		}},
		{"a recovery restores a fork", forked, InvariantRecovery, "are different ledgers", func(r *runner) error {
			fork := ledgerOfCopy(r, 1)
			lost := &lostRegion{name: "a", ledger: ledgerOfCopy(r, 0)}
			return r.checkRecovered(lost, &recovery.Report{Entries: fork.Size, Root: fmt.Sprintf("%x", fork.Root[:])})
		}},
		{"a recovery fails", "", InvariantRecovery, "the recovery of b failed", func(r *runner) error {
			for _, holder := range []string{"a", "c", "d"} {
				r.world.Fed.Operators[holder] = fsmtest.Key("no operator")
			}
			return r.recoverRegion(regionB)
		}},
		{"a forged request is shown", "write:0:1 backup:0", InvariantRequests, "signed with other keys", func(r *runner) error {
			r.world.Fed.LogKeys["a"] = r.world.Fed.Operators["a"] // so one of the forgeries is valid
			return r.readmit(scheduleStep{})
		}},
		{"a region is down", "away:d", InvariantLiveness, "d is not committing", func(r *runner) error {
			r.checks.checkLiveness()
			return nil
		}},
		{"a region gets no certificate", "", InvariantLiveness, "of d has no certificate", func(r *runner) error {
			r.isolate(r.world.Voters("d")...)
			r.checks.checkLiveness()
			return nil
		}},
		{"a read replica lags", "read-replicas:1", InvariantLiveness, "d-2 is missing entry", func(r *runner) error {
			r.isolate(r.world.Nodes("d")[1])
			r.checks.checkLiveness()
			return nil
		}},
		{"the parent anchors nothing", "parent", InvariantLiveness, "is not anchored in the parent", func(r *runner) error {
			r.parent.Voters("a")[0].Machine.DiskFull.Store(true)
			r.checks.checkLiveness()
			return nil
		}},
		{"a document is not adopted", "", InvariantLiveness, "have not adopted version 2", func(r *runner) error {
			r.isolate(r.world.Voters("d")...)
			return r.rekey(regionB)
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			errPlanted := errors.New("planted") // ends the run after the next safety check
			result, _, err := playCustomSteps(t, 4, "initial:4 "+c.schedule+" @plant", customSteps{
				"@plant": func(r *runner) error {
					if len(r.result.Violations) > 0 {
						return fmt.Errorf("violated before the test planted anything: %v", r.result.Violations)
					}
					if err := c.plant(r); err != nil && !errors.Is(err, errScheduleEnds) {
						return err
					}
					return errPlanted
				},
			})
			check.ErrorIs(t, err, errPlanted)

			isPlanted := func(v Violation) bool { return v.Invariant == c.invariant && strings.Contains(v.What, c.want) }
			if !slices.ContainsFunc(result.Violations, isPlanted) {
				t.Errorf("the violations are %q, want one of %q with %q", result.Violations, c.invariant, c.want)
			}
		})
	}
}

// ledgerOfCopy returns the whole ledger of a copy of the liar.
func ledgerOfCopy(r *runner, number int) (whole invariant.Prefix) {
	_ = r.copies[number].Voters[0].Read(func(v *fsm.View) error {
		whole.Size = check.Must(v.Ledger().Size())
		whole.Root = check.Must(v.Ledger().Root(whole.Size))
		return nil
	})
	return whole
}

// plantSignatures tells the checker that a signer has signed some prefixes of a region's current generation.
func plantSignatures(r *runner, region, signer string, prefixes ...invariant.Prefix) {
	r.checks.mu.Lock()
	defer r.checks.mu.Unlock()

	key := signing{r.world.Fed.Document.OriginLine(region), signer}
	for _, p := range prefixes {
		addPrefix(r.checks.signed, key, &checkpoint.Checkpoint{Size: p.Size, Root: p.Root})
	}
}
