package follow

import (
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
)

// peers returns the peers from which the mirror gets entries: the known voters of its region. Only that region's ledger
// names later voters. If the mirror lacks voted or certified entries and none of the known voters is connected, it also
// asks the other voters of this node's region, which have mirrors too.
func (m *Mirror) peers() []peer.ID {
	cfg := &m.parent.cfg
	ids := cfg.Peers(m.region)
	if slices.ContainsFunc(ids, cfg.Connected) {
		return ids
	}

	wantedSize := cfg.Certified(m.region)
	size := m.Status().Size
	// If the lock cannot be read, the certified size decides.
	if lock, err := m.attestationLock(); err == nil {
		wantedSize = max(wantedSize, lock.Size)
	}
	if size >= wantedSize {
		return ids
	}
	return append(slices.Clip(ids), cfg.LocalVoters()...)
}

// attestationLock returns the lock of this node's region on the mirrored one.
func (m *Mirror) attestationLock() (checkpoint.TreeHead, error) {
	lock, err := fsm.Query(m.parent.cfg.Own, func(own *fsm.View) (*attestation.Lock, error) {
		return own.Attestation().Lock(m.region)
	})
	if err != nil {
		return checkpoint.TreeHead{}, err
	}
	return lock.Head, nil
}

// EntriesToKeep computes the result of [MirrorsConfig.Keep] for a mirror: the largest checkpoint in it that is
// certified, or that this node's region is bound to. certified is the latest certified checkpoint, and may be nil.
// readOwn reads the state of this node's region.
//
// The lock counts even beyond the certificate, because a readmission needs a proof that reaches it.
func EntriesToKeep(
	region string, mirror *fsm.View, certified *checkpoint.Checkpoint, readOwn func(func(*fsm.View) error) error,
) (keep int64, err error) {
	var heads []checkpoint.TreeHead
	if certified != nil {
		heads = append(heads, checkpoint.HeadOf(certified))
	}

	var verified bool
	err = readOwn(func(own *fsm.View) error {
		doc, err := own.Document()
		if err != nil {
			return err
		}
		if _, verified, err = mirror.VerifiedFrom(doc); err != nil {
			return err
		}

		lock, err := own.Attestation().Lock(region)
		if err != nil {
			return err
		}

		heads = append(heads, lock.Head)
		for _, note := range lock.Votes {
			vote, err := checkpoint.ParseUnverified(note)
			if err != nil {
				return err
			}
			heads = append(heads, checkpoint.HeadOf(vote))
		}
		return nil
	})
	if err != nil {
		return 0, err
	}

	for _, head := range heads {
		err := mirror.Contains(head)
		if err == nil {
			keep = max(keep, head.Size)
		} else if !fsm.IsUnproven(err) {
			return 0, err
		}
	}

	// Only certified entries are pruned, unless retired keys have forged the mirror's snapshot.
	if !verified {
		return keep, nil
	}
	pruned, err := mirror.Ledger().First()
	return max(keep, pruned), err
}

// retainedHead returns the part of the mirror v that must be kept.
func (m *Mirror) retainedHead(v *fsm.View) (checkpoint.TreeHead, error) {
	keep, err := m.parent.cfg.Keep(m.region, v)
	if err != nil || keep == 0 {
		return checkpoint.TreeHead{}, err
	}

	root, err := v.Ledger().Root(keep)
	return checkpoint.TreeHead{Size: keep, Root: root}, err
}

// PauseReason computes the result of [MirrorsConfig.Pause] for the mirror in dir. It pauses the mirror of a region with
// evidence against it, and of a region that exceeds its disk quota: its mirror and the asideBytes of its earlier ones
// may take as much as is still free. So a region that records or starts over without end cannot stop this region or the
// other mirrors.
func PauseReason(region, dir string, asideBytes int64, own fsm.ViewOpener, freeBytes func() (int64, error)) string {
	hasEvidence, err := fsm.Query(own, func(v *fsm.View) (bool, error) { return hasCredibleEvidence(v, region) })
	if err == nil && hasEvidence {
		return "there is evidence against that region: it signed two conflicting statements"
	}

	free, err := freeBytes()
	if err != nil {
		return "" // the disk monitor reports this
	}

	used := dirBytes(dir) + dirBytes(syncDirOf(dir))
	switch {
	case used+asideBytes <= free:
		return ""
	case asideBytes == 0:
		return fmt.Sprintf("the mirror uses %d MiB and only %d MiB is free: free up disk space", used>>20, free>>20)
	default:
		return fmt.Sprintf("the mirror uses %d MiB, %d MiB is set aside and only %d MiB is free: free up disk "+
			"space or run `bizra ledger purge %s`", used>>20, asideBytes>>20, free>>20, region)
	}
}

// hasCredibleEvidence reports whether this node's region has credible evidence against another one.
//
// Evidence against more regions than may be Byzantine suggests that retired keys have forged it. Only the mirrors can
// bring the document that retired them, so they must keep running. The accused regions still get no votes.
func hasCredibleEvidence(own *fsm.View, region string) (bool, error) {
	if hasEvidence, err := own.Attestation().HasEvidence(region); err != nil || !hasEvidence {
		return false, err
	}

	doc, err := own.Document()
	if err != nil {
		return false, err
	}

	accused := 0
	for _, name := range doc.RegionNames() {
		hasEvidence, err := own.Attestation().HasEvidence(name)
		if err != nil {
			return false, err
		}
		if hasEvidence {
			accused++
		}
	}
	return accused <= max(1, federation.FaultsTolerated(len(doc.Regions))), nil
}

// dirBytes returns the size of the files in a directory. It ignores files that are removed meanwhile.
func dirBytes(dir string) (total int64) {
	_ = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return nil //nolint:nilerr // it was removed
		}
		if info, err := d.Info(); err == nil {
			total += info.Size()
		}
		return nil
	})
	return total
}
