package twins

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/internal/harness"
	"github.com/bizra/bizra/sim/internal/world"
)

// This file has the steps in which the liars fork their ledgers and choose who sees which fork.

const (
	// sealTime is enough for an entry to be sealed, mirrored and certified.
	sealTime = 3 * time.Second
	// electionTime is enough for a copy to elect its leaders.
	electionTime = 15 * time.Second
	// hashHistories is how many times history_days a ledger keeps the hashes of pruned entries.
	hashHistories = 12
	// fillProofs is how many proofs one request has when a copy fills a tile.
	fillProofs = 64
)

// copyOf returns the copy that the first argument of a step names.
func (r *runner) copyOf(step scheduleStep) *world.Twin {
	return r.copies[step.numbers[0]%len(r.copies)]
}

// cloneCopy starts a copy of a running copy.
func (r *runner) cloneCopy(step scheduleStep) error { return r.addCopy(r.copyOf(step)) }

// forkFromBackup starts a copy from a backup.
func (r *runner) forkFromBackup(step scheduleStep) error {
	return r.addCopy(r.backups[step.numbers[0]%len(r.backups)])
}

func (r *runner) addCopy(source *world.Twin) error {
	copied, err := r.world.CloneTwin(source)
	if err != nil {
		return err
	}

	r.copies = append(r.copies, copied)
	r.startCopy(copied)
	return nil
}

// startCopy waits until a copy can commit. One that refuses to start, for example because it lacks a key that its
// document names, stays down: that harms only the liars.
func (r *runner) startCopy(t *world.Twin) {
	if err := r.world.StartTwin(t); err != nil {
		r.markReached("a copy refused to start")
		return
	}

	r.pollUntil(electionTime, func() bool {
		return !slices.ContainsFunc(t.Voters, func(n *world.Node) bool { return n.Running().NotReady() != "" })
	})
}

func (r *runner) backUpCopy(step scheduleStep) error { return r.backUp(r.copyOf(step)) }

func (r *runner) backUp(t *world.Twin) error {
	backup, err := r.world.CloneTwin(t)
	if err != nil {
		return err
	}
	r.backups = append(r.backups, backup)

	voters := t.In(r.setup.liars[0])
	if len(voters) == 0 {
		return nil
	}
	return voters[0].Read(func(v *fsm.View) (err error) {
		if r.kept.Entries, err = v.Ledger().Size(); err != nil {
			return err
		}
		r.kept.Root, err = v.Ledger().Root(r.kept.Entries)
		return err
	})
}

// appendEntries appends entries to a copy's ledgers, each with a checkpoint of its own.
func (r *runner) appendEntries(step scheduleStep) error {
	for range step.numbers[1] {
		r.appendTo(r.copyOf(step), 1)
		r.sleep(sealTime)
	}
	return nil
}

// appendTo submits proofs to each leader of a copy. No other copy gets the same ones.
func (r *runner) appendTo(t *world.Twin, count int, change ...func(*pci.Draft)) {
	for _, leader := range t.Leaders() {
		r.agent.Follow(leader.Running().Document())
		r.agent.NowMillis = leader.WallMillis()

		var proofs [][]byte
		for range count {
			r.world.Sessions++
			data := map[string]any{"region": leader.Region, "session": fmt.Sprint("s", r.world.Sessions)}
			proofs = append(proofs, r.agent.Sign(action.SessionOpen, data, "", change...).Canonical())
		}

		ctx, cancel := context.WithTimeout(r.ctx, submitTimeout)
		_, _ = leader.Running().Submit(ctx, proofs) // a copy that cannot commit harms only the liars
		cancel()
	}
	r.world.Auditor.RecordRoots(t.Voters)
}

// ageUntilPruned runs a copy's clocks ahead until it has pruned all its entries and their hashes, and then corrects
// them.
func (r *runner) ageUntilPruned(step scheduleStep) error {
	aged := r.copyOf(step)
	setClocks := func(daysAhead int) {
		for _, n := range aged.Voters {
			n.Machine.ClockSkew.Store(r.world.Leaped.Load() + int64(daysAhead)*int64(24*time.Hour))
		}
	}

	// Only whole tiles are pruned.
	for range ledger.TileWidth / fillProofs {
		r.appendTo(aged, fillProofs)
	}

	// A denied proof makes a day count. An accepted one would make the ledger refuse proofs with the true time.
	denied := func(d *pci.Draft) { d.PolicyHash = fmt.Sprintf("%064x", 1) }

	// Pruning needs two snapshots, of different days.
	for _, days := range []int{hashHistories*r.setup.historyDays + 2, 1} {
		for day := range days {
			aged.DaysAhead++
			setClocks(aged.DaysAhead)
			r.appendTo(aged, 1, denied)

			// A node counts the days of its retention period when it prunes.
			if day < r.setup.historyDays+2 {
				r.prune(aged.Voters)
			}
		}

		setClocks(0)
		r.sleep(time.Second)
		r.appendTo(aged, 1)

		// A snapshot needs a certificate. Mirrors may wait that long before they ask for early entries again.
		r.sleep(35 * time.Second)
		r.checks.checkSafety()
		r.prune(aged.Voters)
		r.prune(r.honestNodes())
	}

	for _, n := range aged.Voters {
		if hasPruned(n) {
			r.markReached("a copy pruned")
		}
	}
	return nil
}

// prune makes nodes do now what they do every minute.
func (r *runner) prune(nodes []*world.Node) {
	for _, n := range nodes {
		if up := n.Running(); up != nil {
			r.world.Auditor.Pruned(n, up.Prune(r.ctx))
		}
	}
}

func hasPruned(n *world.Node) (pruned bool) {
	_ = n.Read(func(v *fsm.View) error {
		first, err := v.Ledger().First()
		pruned = first > 0
		return err
	})
	return pruned
}

// catchUp makes each copy adopt the documents that it lacks. The decisions are public. The liars write them into the
// Raft log of a stopped copy, so the checks of its leader do not apply.
func (r *runner) catchUp(scheduleStep) error {
	for _, t := range r.copies[1:] {
		commands := map[string][][]byte{}
		for _, leader := range t.Leaders() {
			if missing := r.missingAdoptions(leader); len(missing) > 0 {
				commands[leader.Region] = missing
			}
		}
		if len(commands) == 0 {
			continue
		}

		r.world.Auditor.RecordRoots(t.Voters)
		_ = t.Stop() // it may have failed
		for region, missing := range commands {
			if err := world.AppendRaftCommands(t.In(region), missing); err != nil {
				return err
			}
		}
		r.startCopy(t)
	}
	return nil
}

// missingAdoptions returns the commands that bring a copy's ledger to the active document.
func (r *runner) missingAdoptions(leader *world.Node) (commands [][]byte) {
	active := leader.Running().Document()

	// A region that is alone needs no decision, only its operator.
	if len(active.Regions) == 1 {
		next := r.world.Document(active.Version + 1)
		if next == nil {
			return nil
		}

		ctx, cancel := context.WithTimeout(r.ctx, submitTimeout)
		defer cancel()
		if r.world.Approve(ctx, leader, active, next) != nil {
			return nil
		}
		active = next
	}

	for version := active.Version + 1; version <= r.world.Fed.Document.Version; version++ {
		decision := r.decisionOf(version)
		if decision == nil {
			break
		}

		step := &entry.DocumentStep{
			Step:         entry.StepAdopt,
			Version:      version,
			Round:        decision.Round,
			Digest:       decision.Digest,
			Endorsements: decision.Endorsements,
		}
		text := r.world.Document(version).Canonical()
		commands = append(commands, fsm.EncodeDocumentStep(leader.WallMillis(), step, text))
	}
	return commands
}

// decisionOf returns the decision on a version from the first ledger that has it, or nil.
func (r *runner) decisionOf(version int64) (decision *federation.Decision) {
	for _, n := range r.world.All() {
		_ = n.Read(func(v *fsm.View) (err error) {
			decision, err = v.Documents().DecisionOf(version)
			return err
		})
		if decision != nil {
			return decision
		}
	}
	return nil
}

// showCopy lets regions talk to a copy.
func (r *runner) showCopy(step scheduleStep) error {
	r.connect(step.name, r.copyOf(step), r.copyOf(step))
	r.sleep(harness.MirrorSwitchTime)
	return nil
}

// serveEntriesOnly gives regions the entries of a copy without its signatures, which could convict the liars.
func (r *runner) serveEntriesOnly(step scheduleStep) error {
	r.connect(step.name, r.copyOf(step), nil)
	r.sleep(harness.MirrorSwitchTime)
	return nil
}

// hideCopies gives regions neither entries nor signatures.
func (r *runner) hideCopies(step scheduleStep) error {
	r.connect(step.name, nil, nil)
	return nil
}

// everyRegion stands for all regions in an argument REGIONS.
const everyRegion = "all"

func (r *runner) connect(regions string, serves, signs *world.Twin) {
	for _, region := range r.honestRegions() {
		if regions == everyRegion || strings.Contains(regions, region) {
			r.proxy.Connect(region, serves, signs)
		}
	}
}

// showCopyToNewMirrors shows a copy to each region that asks for the ledger from its beginning.
func (r *runner) showCopyToNewMirrors(step scheduleStep) error {
	r.proxy.SetFresh(r.copyOf(step))
	return nil
}

// votersOf returns the voters of a region, with all their copies.
func (r *runner) votersOf(region string) []*world.Node {
	voters := slices.Clone(r.world.Voters(region))
	for _, t := range r.copies[1:] {
		voters = append(voters, t.In(region)...)
	}
	return voters
}
