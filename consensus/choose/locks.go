package choose

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/checkpoint"
	"github.com/bizra/bizra/fsm/federation"
)

// takeLocks takes over the locks that a quorum of the regions had before the document in force, unless this region has done so already.
// Until then, it votes for no other region. A region that needs new keys must get them first.
func (d *Driver) takeLocks(ctx context.Context, raft Raft, doc *federation.Document) (taken bool, err error) {
	l, needsKeys := d.Ledgers, false
	err = l.Read(l.Region, func(v *fsm.View) error {
		var err1, err2 error
		taken, err1 = v.LocksTaken()
		needsKeys, err2 = v.NeedsKeys()
		return errors.Join(err1, err2)
	})
	if err != nil || taken || needsKeys {
		return taken && !needsKeys, err
	}
	if l.beganTogether(doc) {
		_, err = raft.Attest(ctx, fsm.EncodeTakeLocks(doc.Version, nil))
		return false, err
	}
	before, err := l.previous(doc)
	if err != nil {
		return false, fmt.Errorf("the version before: %w", err)
	}
	if own, err := query(l, l.Region, (*fsm.View).LockReport); err != nil {
		return false, err
	} else if own.Version < doc.Version && before.SameLedger(doc, l.Region) && len(before.Regions) > 1 {
		return false, raft.StepDocument(&fsm.DocumentStep{Step: fsm.StepReport, Version: doc.Version}, nil, fsm.LockReport{})
	}
	reports, err := l.lockReports(before, doc)
	if err != nil {
		return false, err
	}
	_, err = raft.Attest(ctx, fsm.EncodeTakeLocks(doc.Version, selectLocks(doc, reports, l.inCopy)))
	return false, err
}

// previous returns the version of the document before doc.
func (l Ledgers) previous(doc *federation.Document) (*federation.Document, error) {
	text, err := l.DocumentText(doc.Previous)
	if err != nil {
		return nil, err
	}
	return federation.Parse(text)
}

// beganTogether reports whether the ledgers of all regions began with this document. Then no region has voted under an earlier version, even if
// the document has a later version than 1.
func (l Ledgers) beganTogether(doc *federation.Document) bool {
	return !slices.ContainsFunc(doc.Regions, func(r federation.Region) bool {
		first, err := query(l, r.Name, func(v *fsm.View) (*fsm.Entry, error) { return v.Entry(0) })
		return r.Generation != 0 || err != nil || first.Outcome.Document != doc.Version
	})
}

// lockReports returns the locks that the regions of the version before have reported. It returns an error if there are too few reports.
func (l Ledgers) lockReports(before, doc *federation.Document) (reports [][][]byte, err error) {
	complete := 0
	count := func(r fsm.LockReport, err error) error {
		if err == nil && r.Version >= doc.Version {
			reports = append(reports, r.Notes)
			if r.Complete {
				complete++
			}
		}
		return err
	}
	if err := count(query(l, l.Region, (*fsm.View).LeaverReport)); err != nil {
		return nil, err
	}
	for _, name := range before.RegionNames() {
		if !before.SameLedger(doc, name) {
			continue
		}
		if err := count(query(l, name, (*fsm.View).LockReport)); err != nil && name == l.Region { // without a copy, another region counts as silent
			return nil, err
		}
	}
	need, honest := federation.DecisionQuorum(len(before.Regions)), federation.FaultsTolerated(len(before.Regions))+1
	if len(before.Regions) > 1 && (len(reports) < need || complete < honest) {
		return nil, fmt.Errorf("%d of %d regions have reported, as far as this node knows, and %d of %d completely", len(reports), need, complete, honest)
	}
	return reports, nil
}

// inCopy reports whether this node's copy of the ledger contains a checkpoint.
func (l Ledgers) inCopy(c *checkpoint.Checkpoint) (found bool) {
	if c.Region() == l.Region {
		return false
	}
	_ = l.Read(c.Region(), func(v *fsm.View) error { // without a copy, the checkpoint counts as missing
		root, err := v.Ledger().Root(c.Size)
		found = err == nil && root == c.Root
		return nil
	})
	return found
}

// selectLocks chooses which reported checkpoints to take over, at most [fsm.LocksTakenMax] for each origin.
// If copies contain some of them, it takes the largest of those, because it implies the others. A dishonest region can report anything.
// So selectLocks ignores checkpoints without the origin's signature, and prefers the newest one of each report.
func selectLocks(d *federation.Document, reports [][][]byte, inCopy func(*checkpoint.Checkpoint) bool) [][]byte {
	type candidate struct {
		origin string
		order  int64 // negative if a copy contains it
		note   []byte
	}
	var all []candidate
	for _, notes := range reports {
		taken := map[string]int64{}
		for _, note := range slices.Backward(notes) { // a region's own votes come after those that it took over
			c, err := fsm.OpenCheckpoint(d, note)
			if err != nil || taken[c.Region()] > fsm.LocksTakenMax {
				continue
			}
			order := taken[c.Region()]
			taken[c.Region()]++
			if inCopy(c) {
				order = -c.Size
			}
			all = append(all, candidate{c.Region(), order, note})
		}
	}
	slices.SortStableFunc(all, func(a, b candidate) int {
		return cmp.Or(strings.Compare(a.origin, b.origin), cmp.Compare(a.order, b.order), bytes.Compare(a.note, b.note))
	})
	var list [][]byte
	count := 0 // for this origin
	for i, c := range all {
		if i == 0 || all[i-1].origin != c.origin {
			count = 0
		}
		same := func(note []byte) bool { return bytes.Equal(note, c.note) }
		if count == fsm.LocksTakenMax || count > 0 && c.order < 0 || slices.ContainsFunc(list[len(list)-count:], same) {
			continue
		}
		list = append(list, c.note)
		count++
	}
	return list
}
