package sim

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/sim/report"
)

const (
	shareBytesMax = 32 << 20
	// certificatesKept limits the certificates of a region in a share. One later anchor covers all earlier ones.
	certificatesKept = 2
)

// shareFile is the result of one share of a tree's leaves. Its times count from the beginning of the workload.
type shareFile struct {
	Run    string                 `json:"run"` // equal in all shares of a tree
	Shares int                    `json:"shares"`
	Report *report.Report         `json:"report"`
	Leaves map[string]*leafRecord `json:"leaves"` // by name
}

type leafRecord struct {
	Document []byte                  `json:"document"`
	Regions  map[string]regionRecord `json:"regions"`
}

type regionRecord struct {
	Certificates []certificateRecord `json:"certificates"`
	// Sample is the last proof of the workload, under the first certificate that covers it.
	Sample   certificate.Included `json:"sample"`
	SampleAt time.Duration        `json:"sample_at_ns"`
}

// inRange reports whether the record has an allowed number of certificates, and all its times are from 0 to end.
func (r regionRecord) inRange(end time.Duration) bool {
	outside := func(at time.Duration) bool { return at < 0 || at > end }
	if len(r.Certificates) == 0 || len(r.Certificates) > certificatesKept || outside(r.SampleAt) {
		return false
	}
	return !slices.ContainsFunc(r.Certificates, func(c certificateRecord) bool { return outside(c.At) })
}

type certificateRecord struct {
	Note  string        `json:"note"`
	Proof []merkle.Hash `json:"proof"` // of consistency with the one before
	At    time.Duration `json:"at_ns"`
}

// identity returns everything that determines the federations of a tree, and their work.
func (p Plan) identity() string {
	return fmt.Sprintf("seed %d, %d nodes, regions %d and %d, %d voters, leaves of %d, %d proofs per second for %v",
		p.Config.Seed, p.Config.Nodes, p.Config.Regions, p.Tree.ParentRegions, p.Config.Voters, p.Tree.LeafNodes,
		p.Work.Rate, p.Work.Duration)
}

func sharePath(dir string, share int) string {
	return filepath.Join(dir, fmt.Sprintf("share-%d.json", share))
}

// makeRecord collects the last certificates of a leaf's regions, up to the one that covers the last proof.
func (b *branch) makeRecord() error {
	b.record = &leafRecord{Document: b.fed.Document.Canonical(), Regions: map[string]regionRecord{}}
	for region, proofs := range b.proofs() {
		sample := proofs[len(proofs)-1]
		b.measure.mu.Lock()
		sizes := slices.Sorted(maps.Keys(b.measure.spread[region]))
		b.measure.mu.Unlock()
		covers, _ := slices.BinarySearch(sizes, sample.index+1)
		sizes = sizes[max(0, covers+1-certificatesKept) : covers+1]
		leader, err := b.world.awaitLeader(region)
		if err != nil {
			return err
		}

		r := regionRecord{SampleAt: sample.submitted.Sub(b.measure.began)}
		err = leader.Read(func(v *fsm.View) (err error) {
			r.Sample, err = v.IncludedEntry(sample.index, sizes[len(sizes)-1])
			for i := 0; i < len(sizes) && err == nil; i++ {
				c, _ := b.world.Auditor.Certificate(region, sizes[i])
				at, _ := b.measure.attestedAt(region, sizes[i]-1)
				r.Certificates = append(r.Certificates, certificateRecord{
					Note: string(c.Note),
					At:   at.Sub(b.measure.began),
				})
				if i > 0 {
					r.Certificates[i].Proof, err = v.Ledger().ConsistencyProof(sizes[i-1], sizes[i])
				}
			}

			return err
		})
		if err != nil {
			return err
		}
		b.record.Regions[region] = r
	}

	return nil
}

func (t *tree) writeShare() error {
	s := &shareFile{
		Run:    t.plan.identity(),
		Shares: t.plan.Tree.Shares,
		Report: t.summed,
		Leaves: map[string]*leafRecord{},
	}

	for _, b := range t.live {
		s.Leaves[b.name] = b.record
	}

	text, err := json.Marshal(s)
	if err := errors.Join(err, os.MkdirAll(t.plan.Tree.Out, 0o750)); err != nil {
		return err
	}
	return durable.Swap(sharePath(t.plan.Tree.Out, t.plan.Tree.Share), text, 0o644, true)
}

// readShares gives each leaf its record. The plan determines the leaves, their documents and their shares; the files
// must agree with it.
func (t *tree) readShares() error {
	leaves := t.all[len(t.live):]

	// The first share says how many there are.
	for i := 0; i == 0 || i < t.shares[0].Shares; i++ {
		path := sharePath(t.plan.Tree.Replay, i)
		f, err := os.Open(path) //nolint:gosec // the user names the directory
		if err != nil {
			return fmt.Errorf("share %d is missing; run it with --share and --out: %w", i, err)
		}
		s, err := t.readShare(f, i, leaves)
		if err := errors.Join(err, f.Close()); err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		t.shares = append(t.shares, s)
	}

	return nil
}

// readShare checks the form of a share. The parents check its certificates, and a bundle checks each sample.
func (t *tree) readShare(r io.Reader, share int, leaves []*branch) (*shareFile, error) {
	var file shareFile
	switch err := json.NewDecoder(io.LimitReader(r, shareBytesMax)).Decode(&file); {
	case err != nil:
		return nil, fmt.Errorf("invalid share file (limit %d bytes): %w", shareBytesMax, err)
	case file.Run != t.plan.identity():
		return nil, fmt.Errorf("share was created with %.200q, but this run uses %q; use the same flags for all shares",
			file.Run, t.plan.identity())
	case file.Shares < 1, file.Shares > len(leaves), share > 0 && file.Shares != t.shares[0].Shares:
		return nil, fmt.Errorf("share count %d does not match the other shares; "+
			"use an empty directory for each tree", file.Shares)
	}

	nodes := 0
	for i := share; i < len(leaves); i += file.Shares {
		b := leaves[i]
		b.fed = b.plan.Config.Federation(applyDefaultGovernance, b.plan.Config.Change)
		b.record = file.Leaves[b.name]
		if b.record == nil || !bytes.Equal(b.record.Document, b.fed.Document.Canonical()) {
			return nil, fmt.Errorf("missing federation document for %s; rerun share %d with this binary", b.name, share)
		}

		for region, r := range b.record.Regions {
			if b.fed.Cosign[region] == nil || !r.inRange(t.plan.Work.Duration+t.plan.Liveness) {
				return nil, fmt.Errorf("region %.64q of %s is unknown, or its certificates are out of range",
					region, b.name)
			}
		}

		nodes += b.plan.Config.Nodes
		if len(b.record.Regions) == 0 {
			return nil, fmt.Errorf("share contains no certificate for %s; use a higher --rate", b.name)
		}
	}

	succeeded := file.Report != nil && file.Report.OK() && file.Report.Count(report.StatusBroken) == 0
	if !succeeded || file.Report.Nodes != nodes {
		return nil, fmt.Errorf("missing report for a complete run of %d nodes", nodes)
	}
	return &file, nil
}

// replayAnchors anchors the certificates of a leaf, each at the time when it was complete. The parent must accept them.
func (b *branch) replayAnchors(ctx context.Context) error {
	if b.record == nil {
		return nil // it is in another share, or a parent
	}

	b.started = time.Now()
	regions := slices.Collect(maps.Keys(b.record.Regions))
	errs := make([]error, len(regions))
	var wg sync.WaitGroup
	for i, region := range regions {
		wg.Go(func() {
			keys := fsmtest.AsChild(b.name, b.fed)
			for _, c := range b.record.Regions[region].Certificates {
				waitErr := periodic.Sleep(ctx, time.Until(b.started.Add(c.At)))
				outcome, err := b.sendAnchor(ctx, keys, region, []byte(c.Note), c.Proof)
				errs[i] = cmp.Or(errs[i], waitErr, world.Refusal(outcome, err))
			}
		})
	}

	wg.Wait()
	return cmp.Or(errs...)
}
