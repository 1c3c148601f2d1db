// Package histories provides a table of valid and forged federation histories. Everything that follows federation
// documents must reach the same verdicts on it: bundles, snapshots, audits, backups, the lake, logins and workstations.
// The bundles are also in test/testdata/vectors/histories.json, for the verifiers in other languages.
package histories

import (
	"maps"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/testregion"
)

// Values of [Case.Fails]. They are the names of a bundle's steps.
const (
	Document    = "document"    // the history's last document is not trusted
	Certificate = "certificate" // the documents are genuine, but the certificate is not
)

// Case is a history of region a, as a verifier with one trusted document gets it from a node.
type Case struct {
	*Node

	Name    string
	Trusted *federation.Document
	Fails   string // "" if the history is valid
}

// Valid reports whether a verifier must accept the history.
func (c *Case) Valid() bool { return c.Fails == "" }

// Table returns all cases. Region a is the federation's initial region, and has every key that it ever had.
func Table(t testing.TB) []Case {
	t.Helper()
	one := fsmtest.New(1, 1, fsmtest.OpenRegistration, withRecoveryKey)
	two := with(one, "b", "")
	three := with(two, "c", "")
	four := with(three, "d", "")
	stricter := four.Next(fsmtest.Stricter)
	rekeyed := withNewKeys(one, "new")
	alone := two.Without("b")
	halved := four.Without("c", "d")
	seized := withNewKeys(one, "thief")
	captured := four.Next(func(d *federation.Document) { d.RemoveRegion("d") })
	overthrown := four.Without("d")

	// The initial region invents regions, and so has all keys of these versions.
	puppets := []*fsmtest.Federation{one}
	for _, name := range []string{"b", "c", "d", "e"} {
		puppets = append(puppets, with(puppets[len(puppets)-1], name, "puppet"))
	}

	genuine := record(t, one, two, three, four, stricter)
	firstRegion := record(t, one)
	branch := record(t, puppets...)
	removal := record(t, one, two, alone)
	restart := record(t, one, two, three, four, halved)

	// No state machine accepts these adoptions, so the forged ledger begins with the forged document.
	claim := func(was, next *fsmtest.Federation, adoption entry.Adoption) *Node {
		return record(t, next).claiming(was.Document, adoption)
	}

	return []Case{
		{genuine, "four regions, trusted since the first document", one.Document, ""},
		{genuine, "four regions, trusted since there were two", two.Document, ""},
		{genuine, "four regions, trusted as they are", stricter.Document, ""},
		{record(t, one, rekeyed), "new keys of the only region", one.Document, ""},
		{removal, "a restart that the trusted document vouches for", alone.Document, ""},
		{restart, "a restart without two regions that the trusted document vouches for", halved.Document, ""},

		{restart, "a restart without two of four trusted regions", four.Document, Document},
		{removal, "one of two trusted regions removes the other", two.Document, Document},
		{firstRegion, "the first region alone, after a second region joined", two.Document, Document},
		{firstRegion, "the first region alone, after three regions joined", four.Document, Document},
		{record(t, one, two), "the first two regions, after two more joined", four.Document, Document},
		{firstRegion, "a retired key of the only region", rekeyed.Document, Document},
		{record(t, puppets[:4]...), "invented regions, in a version like the trusted one", four.Document, Document},
		{branch, "invented regions, in a later version than the trusted one", four.Document, Document},
		{record(t, puppets[4]), "a later version without any adoption", four.Document, Document},
		{
			claim(four, captured, decided(four, captured, "a", "b")),
			"a version that two of four regions decided", four.Document, Document,
		},
		{
			claim(four, captured, decided(puppets[3], captured, "a", "b", "c")),
			"a version that invented regions decided", four.Document, Document,
		},
		{
			claim(four, overthrown, signed(four, overthrown, "a-recovery")),
			"a version of four regions that one recovery key signed", four.Document, Document,
		},
		{
			claim(one, seized, signed(one, seized, "thief")),
			"new keys that no operator signed", one.Document, Document,
		},

		{genuine.signedBy(stricter, 1), "a certificate that only the origin signed", four.Document, Certificate},
		{genuine.signedBy(stricter, 2), "a certificate that lacks one signature", four.Document, Certificate},
		{genuine.signedBy(puppets[3], 3), "a certificate that invented regions cosigned", four.Document, Certificate},
	}
}

func withRecoveryKey(d *federation.Document) {
	d.Regions[0].RecoveryKey = fsmtest.Key("a-recovery").Public()
}

// with returns the next version, which adds a region. Its keys depend on the label.
func with(fed *fsmtest.Federation, name, label string) *fsmtest.Federation {
	drawn := fsmtest.NewSeeded(label, len(fed.Document.Regions)+1, 1)
	next := fed.Next(func(d *federation.Document) {
		region, _ := drawn.Document.Region(name)
		region.Generation = d.Version
		d.Regions = append(d.Regions, *region)
	})

	next.Cosign = maps.Clone(fed.Cosign)
	next.Cosign[name] = drawn.Cosign[name]
	return next
}

// withNewKeys returns the next version, in which region a has other keys. They depend on the label.
func withNewKeys(fed *fsmtest.Federation, label string) *fsmtest.Federation {
	logKey := fsmtest.Key(label + "-log")
	next := fed.Next(func(d *federation.Document) {
		d.SetKeys(&d.Regions[0], logKey.Public(), fsmtest.Key(label+"-cosign").Public())
	})

	next.LogKeys = maps.Clone(fed.LogKeys)
	next.LogKeys["a"] = logKey
	return next
}

// decided returns an adoption with the votes of some regions of was.
func decided(was, next *fsmtest.Federation, regions ...string) entry.Adoption {
	vote := federation.Vote{Version: next.Document.Version, Round: 1, Commit: true, Digest: next.Document.Digest()}
	decision := &federation.Decision{Version: vote.Version, Round: vote.Round, Digest: vote.Digest}
	for _, name := range regions {
		signature := fsmtest.Sign(was.Cosign[name], was.Document.VoteText(vote))
		endorsement := federation.Endorsement{Region: name, Signature: signature}
		decision.Endorsements = append(decision.Endorsements, endorsement)
	}
	return entry.Adoption{Version: vote.Version, Document: next.Document.Canonical(), Decision: decision}
}

// signed returns an adoption with the proof of one key.
func signed(was, next *fsmtest.Federation, key string) entry.Adoption {
	sender := was.Operator("a", testregion.GenesisMillis)
	sender.Key = fsmtest.Key(key)

	data := next.Adopts()
	if len(was.Document.Regions) > 1 {
		data = next.Restarts()
	}
	proof := sender.Sign(action.FederationAdopt, data, "")
	return entry.Adoption{Version: next.Document.Version, Document: next.Document.Canonical(), Proof: proof}
}
