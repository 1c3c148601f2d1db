package testregion

import (
	"fmt"
	"maps"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// Adopt activates the next document with a decision of all regions. The federation must have several.
func (r *Region) Adopt(change func(*federation.Document)) {
	r.t.Helper()
	next := r.Fed.Next(change)
	step := &entry.DocumentStep{
		Step:    entry.StepAdopt,
		Version: next.Document.Version,
		Round:   1,
		Digest:  next.Document.Digest(),
	}

	commit := federation.Vote{Version: step.Version, Round: step.Round, Commit: true, Digest: step.Digest}
	text := r.Document().VoteText(commit)
	for _, name := range r.Document().RegionNames() {
		signature := fsmtest.Sign(r.Fed.Cosign[name], text)
		step.Endorsements = append(step.Endorsements, federation.Endorsement{Region: name, Signature: signature})
	}

	r.Apply(fsm.EncodeDocumentStep(r.Now, step, next.Document.Canonical()))
	if got := r.Machine.ActiveDocument().Version; got != step.Version {
		r.t.Fatalf("region %s has version %d after the decision, want %d", r.Name, got, step.Version)
	}
	r.Fed = next
}

// AdoptNewKeys is [Region.Adopt] for a document that gives a region new keys.
func (r *Region) AdoptNewKeys(name string) {
	r.t.Helper()
	label := fmt.Sprint(name, " after ", r.Document().Version)
	logKey := fsmtest.Key("log key of " + label)
	cosignKey := fsmtest.Key("cosign key of " + label)

	r.Adopt(func(d *federation.Document) {
		region, _ := d.Region(name)
		d.SetKeys(region, logKey.Public(), cosignKey.Public())
	})

	r.Fed.LogKeys = maps.Clone(r.Fed.LogKeys)
	r.Fed.Cosign = maps.Clone(r.Fed.Cosign)
	r.Fed.LogKeys[name] = logKey
	r.Fed.Cosign[name] = cosignKey
}
