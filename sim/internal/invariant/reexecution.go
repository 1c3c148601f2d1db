package invariant

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sim/internal/world"
)

// reexecution checks that the auditor gets the same result when it executes a certified ledger itself, from an honest
// node's entries.
type reexecution struct {
	Tally
	replicas map[string]*fsm.Machine // by region
	from     *fsm.View               // has the entries being executed, and the documents that they name
}

func (r *reexecution) audit() error {
	return r.auditor.eachRegion(func(region string) error { return r.auditRegion(region, true) })
}

// read calls fn with the auditor's replica of a ledger, or returns [fsm.ErrNotFound] if nothing was certified.
func (r *reexecution) read(region string, fn func(*fsm.View) error) error {
	if r.replicas[region] == nil {
		return fsm.ErrNotFound
	}
	return fsm.WithView(r.replicas[region], fn)
}

// auditRegion executes the entries that were certified since the last call. Once the faults are healed, some node must
// have them.
func (r *reexecution) auditRegion(region string, healed bool) error {
	latest := r.auditor.Certified(region)
	if latest == 0 {
		return nil
	}

	replica := r.replicas[region]
	if replica == nil {
		var err error
		replica, err = fsm.Open(store.NewMemory(), fsm.Config{
			Region:        region,
			StateVersions: r.auditor.StateVersions,
			Document: func(digest [32]byte) ([]byte, bool) {
				text, err := r.from.Documents().Text(digest)
				return text, err == nil
			},
		})
		if err != nil {
			return err
		}
		r.replicas[region] = replica
	}

	if replica.Size() >= latest {
		return r.checkPrefixes(replica, region)
	}

	// The entries come from the first node that holds the latest certified checkpoint.
	up := 0
	found := false
	err := r.auditor.world.EachLedger(region, func(_ *world.Node, v *fsm.View) error {
		up++
		first, err := v.Ledger().First()
		if err != nil || found || first > replica.Size() || !r.containsCheckpoint(v, region, latest) {
			return err
		}
		found = true
		if err := r.auditor.contradiction.checkPrefixes(region, latest, v.Ledger().Root); err != nil {
			return err
		}
		if r.hasForked(replica, v) {
			return nil // the fork is reported already
		}
		return r.execute(replica, v, region, latest)
	})
	if err == nil && healed && up > 0 && !found {
		r.Violatedf("%d entries of %s are attested, but no running node holds them", latest, region)
	}
	return err
}

// checkPrefixes compares new certificates with the entries that were executed before.
func (r *reexecution) checkPrefixes(m *fsm.Machine, region string) error {
	return fsm.WithView(m, func(v *fsm.View) error {
		return r.auditor.contradiction.checkPrefixes(region, m.Size(), v.Ledger().Root)
	})
}

// hasForked reports whether a ledger differs from the auditor's replica.
func (r *reexecution) hasForked(m *fsm.Machine, from *fsm.View) bool {
	own, err1 := fsm.Query(m, func(v *fsm.View) (merkle.Hash, error) { return v.Ledger().Root(m.Size()) })
	other, err2 := from.Ledger().Root(m.Size())
	return err1 == nil && err2 == nil && own != other
}

// containsCheckpoint reports whether a ledger contains a certified checkpoint.
func (r *reexecution) containsCheckpoint(v *fsm.View, region string, size int64) bool {
	s, err := CheckpointFrom(v, size)
	c, ok := r.auditor.Certificate(region, size)
	return err == nil && ok && s.Size == size && bytes.Equal(s.Body(), c.body)
}

// CheckpointFrom returns the first checkpoint of at least size entries.
func CheckpointFrom(v *fsm.View, size int64) (*entry.UnsignedCheckpoint, error) {
	number, err := v.CheckpointCovering(size)
	if err != nil {
		return nil, err
	}
	return v.CheckpointAt(number)
}

// execute applies entries up to a certified size and compares the result with every certificate on the way.
func (r *reexecution) execute(m *fsm.Machine, from *fsm.View, region string, to int64) error {
	r.from = from
	for m.Size() < to {
		s, err := CheckpointFrom(from, m.Size()+1)
		if err != nil {
			return err
		}

		entries, err := from.Ledger().Entries(m.Size(), s.Size, 1<<30)
		if err != nil {
			return err
		}
		if err := errors.Join(r.apply(m, region, entries), m.ApplyCheckpoint(s)); err != nil {
			r.Violatedf("%d entries of %s are attested, but replay rejects them: %w", to, region, err)
			return nil
		}

		c, ok := r.auditor.Certificate(region, s.Size)
		if !ok {
			continue
		}

		r.checks.Add(1)
		if !bytes.Equal(c.body, s.Body()) {
			r.auditor.contradiction.Violatedf("a certificate of %s contains %q, but replay produces %q",
				region, c.body, s.Body())
		}
		if err := r.auditor.bundles.check(from, c.Note, s.Checkpoint()); err != nil {
			return fmt.Errorf("create a bundle for %s: %w", region, err)
		}
	}

	return nil
}

// apply is [fsm.Machine.ApplyEntries], but it pauses around each epoch and trade, to audit the market.
func (r *reexecution) apply(m *fsm.Machine, region string, entries [][]byte) error {
	var parsed []*entry.Entry
	first := 0 // not applied yet
	for i, data := range entries {
		next, err := entry.Parse(data)
		if err != nil {
			return err
		}

		parsed = append(parsed, next)
		if !isMarketEvent(next) {
			continue
		}

		if err := m.ApplyParsed(parsed[first:i], entries[first:i]); err != nil {
			return err
		}
		first = i + 1

		applyNext := func() error { return m.ApplyParsed(parsed[i:], entries[i:i+1]) }
		if err := r.auditor.auditMarketEvent(m, region, next, applyNext); err != nil {
			return err
		}
	}

	return m.ApplyParsed(parsed[first:], entries[first:])
}

func (r *reexecution) close() (errs error) {
	for _, m := range r.replicas {
		errs = errors.Join(errs, m.Close())
	}
	return errs
}

// bundles checks that bundles verify with nothing but the federation document.
type bundles struct{ Tally }

// check verifies a bundle of the last entry that a certificate covers.
func (b *bundles) check(v *fsm.View, note []byte, c *checkpoint.Checkpoint) error {
	in, err := v.IncludedEntry(c.Size-1, c.Size)
	if err != nil {
		return err
	}
	text, err := (&certificate.Bundle{Certificate: note, Entry: in}).Marshal()
	if err != nil {
		return err
	}
	b.verify(text, c.OriginLine, b.auditor.world.DocumentOf(note))
	return nil
}

func (b *bundles) verify(data []byte, origin string, doc *federation.Document) {
	b.checks.Add(1)
	if err := certificate.VerifyBundle(data, doc).Err(); err != nil {
		b.Violatedf("a bundle for %s failed verification: %w", origin, err)
	}
}

// KeepUp executes the certified entries that a node can supply now, before they are pruned.
func (a *Auditor) KeepUp() error {
	return a.eachRegion(func(region string) error {
		if replica := a.reexecution.replicas[region]; replica != nil && replica.Size() >= a.Certified(region) {
			return nil
		}
		return a.reexecution.auditRegion(region, false)
	})
}
