package certificate_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

func FuzzAdopt(f *testing.F) {
	was := fsmtest.New(1, 1)
	next := was.Next(fsmtest.Stricter)
	proof := was.Operator("a", testregion.GenesisMillis).Sign(action.FederationAdopt, next.Adopts(), "")
	f.Add((&entry.Adoption{Document: next.Document.Canonical(), Proof: proof}).AppendCanonical(nil))
	f.Add(fmt.Appendf(nil, `{"document":%s}`, next.Document.Canonical()))
	f.Add([]byte(`[]`))

	f.Fuzz(func(t *testing.T, text []byte) {
		client := certificate.NewClient(was.Document)
		adoption, err := certificate.ParseAdoption(text)
		if err == nil {
			err = client.Adopt(adoption)
		}

		want := was.Document
		if err == nil {
			want = next.Document
		}
		if client.Latest().Digest() != want.Digest() {
			t.Errorf("the client trusts a document that nobody signed, after %s (%v)", text, err)
		}
	})
}

func TestClient_TrustsFirstDocumentWithoutPin(t *testing.T) {
	client := certificate.NewClient(nil)
	if client.Reached() {
		t.Error("before Begin, Reached returns true, want false")
	}

	first := fsmtest.New(1, 1).Document
	if err := client.Begin(first); err != nil || !client.Reached() || client.Latest().Federation() != first {
		t.Errorf("Begin returns %v and Reached %v, want the first document trusted", err, client.Reached())
	}
}

// adoptionList is a [certificate.Source] that begins with version 2.
type adoptionList []entry.Adoption

func (l adoptionList) AdoptionText(_ context.Context, version int64) ([]byte, error) {
	return l[version-2].AppendCanonical(nil), nil
}

func (l adoptionList) latestVersion() int64 { return int64(len(l)) + 1 }

// newOperatorAdoption returns the adoption of next by the operator of region a.
func newOperatorAdoption(was, next *fsmtest.Federation) entry.Adoption {
	proof := was.Operator("a", testregion.GenesisMillis).Sign(action.FederationAdopt, next.Adopts(), "")
	return entry.Adoption{Document: next.Document.Canonical(), Proof: proof}
}

// newRecoveryHistory returns a history in which the operator recovers region a at the given time.
func newRecoveryHistory(t *testing.T, was *fsmtest.Federation, nowMillis int64, cosigners ...pci.Signer) adoptionList {
	t.Helper()
	next := withReadmission(was, "a", 0)
	data := next.Adopts()
	data["survivor"] = next.Document.Regions[0].Voters[0].NodeKey.String()
	data["entries"] = 1
	data["root"] = strings.Repeat("1", 64)
	if len(cosigners) > 0 {
		check.NoError(t, was.Document.Cosign("a", action.RegionRecover, data, &federation.Cosigners{AtMillis: nowMillis}, cosigners...))
	}

	proof := was.Operator("a", nowMillis).Sign(action.RegionRecover, data, "")
	return adoptionList{{Document: next.Document.Canonical(), Proof: proof}}
}

// Adoptions makes the list a [certificate.Ledger] too.
func (l adoptionList) Adoptions(visit func(*entry.Adoption) bool) error {
	for i := len(l) - 1; i >= 0; i-- {
		adoption := l[i]
		adoption.Version = int64(i) + 2
		if !visit(&adoption) {
			break
		}
	}
	return nil
}

func TestClient_RejectsForgedAdoption(t *testing.T) {
	first := fsmtest.New(1, 1)
	valid := newOperatorAdoption(first, first.Next(fsmtest.Stricter))
	forged := entry.Adoption{Document: valid.Document, Proof: fsmtest.ForgeProof(valid.Proof)}

	for name, follow := range map[string]func(*certificate.Client, adoptionList) error{
		"Adopt":        func(c *certificate.Client, l adoptionList) error { return c.Adopt(&l[0]) },
		"Follow":       func(c *certificate.Client, l adoptionList) error { return c.Follow(t.Context(), l, 2) },
		"FollowLedger": func(c *certificate.Client, l adoptionList) error { return c.FollowLedger(l) },
	} {
		client := certificate.NewClient(first.Document)
		if err := follow(client, adoptionList{forged}); !errors.Is(err, certificate.ErrAdoption) || client.Latest().Version != 1 {
			t.Errorf("%s with a forged signature: %v and version %d, want ErrAdoption and 1", name, err, client.Latest().Version)
		}
		if err := follow(client, adoptionList{valid}); err != nil || client.Latest().Version != 2 {
			t.Errorf("%s with a valid signature: %v and version %d, want 2", name, err, client.Latest().Version)
		}
	}
}

func TestClient_SwitchesChainOnlyForLaterRecovery(t *testing.T) {
	first := fsmtest.New(1, 1)
	pair := withNewRegion(first)
	aloneAgain := pair.Next(func(d *federation.Document) { d.RemoveRegion("b") })
	replaced := first.Next(func(d *federation.Document) {
		d.Regions[0].Operators = []federation.Key{fsmtest.Key("successor").Public()}
	})

	amended := adoptionList{newOperatorAdoption(first, first.Next(fsmtest.Stricter))}
	shrunk := adoptionList{newOperatorAdoption(first, pair), newQuorumAdoption(pair, aloneAgain, "a", "b")}
	later := newRecoveryHistory(t, first, testregion.GenesisMillis+1000)
	forged := adoptionList{{Document: later[0].Document, Proof: fsmtest.ForgeProof(later[0].Proof)}}

	// Only the trusted chain requires a cosigner.
	needsTwo := adoptionList{newOperatorAdoption(first, first.Next(fsmtest.TwoOperators))}
	bob := fsmtest.Key("a-bob")
	cosignedBy := func(cosigner pci.Signer) adoptionList {
		return newRecoveryHistory(t, first, testregion.GenesisMillis+1000, cosigner)
	}

	for name, c := range map[string]struct {
		trusted, offered adoptionList
		want             bool
	}{
		"a later recovery":                   {amended, later, true},
		"a recovery after a region has left": {shrunk, later, true},
		"an earlier recovery":                {amended, newRecoveryHistory(t, first, testregion.GenesisMillis-1000), false},
		"a recovery with a forged signature": {amended, forged, false},
		"a recovery with a cosigner":         {needsTwo, cosignedBy(bob), true},
		"a recovery with a forged cosigner":  {needsTwo, cosignedBy(fsmtest.Impostor(bob)), false},
		"a recovery by a removed operator":   {adoptionList{newOperatorAdoption(first, replaced)}, later, false},
		"a recovery of one of two regions":   {shrunk[:1], later, false},
		"no recovery":                        {nil, shrunk, false},
	} {
		client := certificate.NewClient(first.Document)
		if err := client.Follow(t.Context(), c.trusted, c.trusted.latestVersion()); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if got := client.FollowRestoredChain(t.Context(), c.offered, c.offered.latestVersion()) != nil; got != c.want {
			t.Errorf("a chain with %s: accepted is %v, want %v", name, got, c.want)
		}
	}
}

func TestClient_FollowsRestartOnlyFromLaterPin(t *testing.T) {
	key := fsmtest.Key("recovery")
	first := fsmtest.New(1, 1, func(d *federation.Document) { d.Regions[0].RecoveryKey = key.Public() })
	pair := withNewRegion(first)
	aloneAgain := pair.Without("b")
	removal := pair.Keyholder(key, testregion.GenesisMillis).Sign(action.FederationAdopt, aloneAgain.Restarts(), "")
	history := adoptionList{newOperatorAdoption(first, pair), {Document: aloneAgain.Document.Canonical(), Proof: removal}}

	for given, want := range map[*fsmtest.Federation]error{first: entry.ErrRestart, pair: entry.ErrRestart, aloneAgain: nil} {
		client := certificate.NewClient(given.Document)
		err := errors.Join(client.Begin(first.Document), client.Follow(t.Context(), history, history.latestVersion()))
		if !errors.Is(err, want) {
			t.Errorf("follow the history, given version %d: got %v, want %v", given.Document.Version, err, want)
		}
	}
}

// An unreadable adoption may have retired the keys that the client still trusts.
func TestClient_FollowLedgerFailsIfDocumentIsLost(t *testing.T) {
	r := testregion.New(t, fsmtest.New(2, 1), "a")
	client := certificate.NewClient(r.Document())
	r.AdoptNewKeys("b")
	r.LoseDocument(r.Document().Digest())

	if err := client.FollowLedger(r.View().Documents()); err == nil {
		t.Error("follow a ledger that has lost its latest document: got no error, want one")
	}
}

func TestClient_FollowLedgerRejectsOtherFederation(t *testing.T) {
	foreign := testregion.New(t, fsmtest.NewSeeded("foreign", 2, 1), "a")
	foreign.Adopt(fsmtest.Stricter)

	client := certificate.NewClient(fsmtest.New(2, 1).Document)
	if err := client.FollowLedger(foreign.View().Documents()); !errors.Is(err, certificate.ErrAdoption) {
		t.Errorf("follow a ledger with other keys: got %v, want ErrAdoption", err)
	}
}
