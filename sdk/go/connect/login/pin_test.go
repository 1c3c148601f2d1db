package login

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/p2p/discover"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/histories"
)

// adoptionBy returns the adoption of a document with the signature of one sender.
func adoptionBy(sender *fsmtest.Sender, next *fsmtest.Federation) []byte {
	proof := sender.Sign(action.FederationAdopt, next.Adopts(), "")
	return (&entry.Adoption{Document: next.Document.Canonical(), Proof: proof}).AppendCanonical(nil)
}

const someMillis = 1_800_000_000_000

func TestPin_FollowsOnlySignedSuccessors(t *testing.T) {
	alone := fsmtest.New(1, 1)
	several := fsmtest.New(4, 1)
	for name, c := range map[string]struct {
		was    *fsmtest.Federation
		signer *fsmtest.Sender
		want   int64
	}{
		"the operator of the only region":     {alone, alone.Operator("a", someMillis), 2},
		"an agent":                            {alone, alone.Agent("mallory", someMillis), 1},
		"the operator of one of four regions": {several, several.Operator("a", someMillis), 1},
	} {
		voter := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if path.Base(r.URL.Path) != "2" {
				w.Header().Set("Content-Type", wire.MediaProblem)
				w.WriteHeader(http.StatusNotFound)
				fmt.Fprint(w, "{}")
				return
			}
			w.Header().Set("Content-Type", wire.MediaJSON)
			_, _ = w.Write(adoptionBy(c.signer, c.was.Next(fsmtest.Stricter)))
		}))
		t.Cleanup(voter.Close)
		region, _ := client.New(client.Config{URLs: []string{voter.URL}})

		mine := newLoggedInContext(t, c.was.Document)
		for range 2 { // the second time begins from the new pin
			followed := mine.followDocuments(t.Context(), region)
			pinned, err := mine.Document()
			if err != nil {
				t.Fatal(err)
			}
			if follows := c.want == 2; (followed == nil) != follows {
				t.Errorf("signed by %s: got the error %v, want success: %t", name, followed, follows)
			}
			if pinned.Version != c.want {
				t.Errorf("signed by %s: pinned version %d (%v), want %d", name, pinned.Version, followed, c.want)
			}
		}

		fresh := newLoggedInContext(t, c.was.Document)
		shown := c.was.Next(fsmtest.Stricter).Document
		if err := fresh.Confirm(t.Context(), region, shown.Digest()); (err == nil) != (c.want == 2) {
			t.Errorf("signed by %s: Confirm returned %v, want an error only for an unpinned document", name, err)
		}
		invented := c.was.Next(fsmtest.Unlimited).Document
		if fresh.Confirm(t.Context(), region, invented.Digest()) == nil {
			t.Errorf("signed by %s: Confirm accepted a document that nobody signed, want an error", name)
		}
	}
}

func TestPin_RejectsForgedHistories(t *testing.T) {
	for _, c := range histories.Table(t) {
		mine := newLoggedInContext(t, c.Trusted)
		err := mine.Confirm(t.Context(), c, c.Last.Digest())

		want := c.Last
		if c.Fails == histories.Document {
			want = c.Trusted
		}
		if wantErr := c.Fails == histories.Document; (err != nil) != wantErr {
			t.Errorf("%s: got the error %v, want one: %t", c.Name, err, wantErr)
		}
		if !mine.hasPinned(want.Digest()) {
			t.Errorf("%s: got %v, want version %d with digest %x to be pinned", c.Name, err, want.Version, want.Digest())
		}
	}
}

// adoptionSource serves encoded adoptions, from version 2 on.
type adoptionSource [][]byte

func (a adoptionSource) AdoptionText(_ context.Context, version int64) ([]byte, error) {
	if version-2 >= int64(len(a)) {
		return nil, wire.ErrNotFound
	}
	return a[version-2], nil
}

func TestPin_FollowsRecoveryOnlyByLatestOperators(t *testing.T) {
	first := fsmtest.New(1, 1)
	operator := first.Operator("a", someMillis)
	restored := first.Next(func(d *federation.Document) {
		region := &d.Regions[0]
		region.Generation = d.Version
		region.LogKey, region.CosignKey = fsmtest.Key("log").Public(), fsmtest.Key("cosign").Public()
	})

	data := restored.Adopts()
	data["survivor"] = first.Document.Regions[0].Voters[0].NodeKey.String()
	data["entries"] = 1
	data["root"] = strings.Repeat("1", 64)
	afterward := first.Operator("a", someMillis+fsmtest.DayMillis)
	recovery := entry.Adoption{Document: restored.Document.Canonical(), Proof: afterward.Sign(action.RegionRecover, data, "")}

	for follows, lost := range map[bool]*fsmtest.Federation{
		true: first.Next(fsmtest.Stricter),
		false: first.Next(func(d *federation.Document) {
			d.Regions[0].Operators = []federation.Key{fsmtest.Key("successor").Public()}
		}),
	} {
		mine := newLoggedInContext(t, first.Document)
		before := adoptionSource{adoptionBy(operator, lost)}
		if err := mine.Confirm(t.Context(), before, lost.Document.Digest()); err != nil {
			t.Fatal(err)
		}

		err := mine.Confirm(t.Context(), adoptionSource{recovery.AppendCanonical(nil)}, restored.Document.Digest())
		if (err == nil) != follows {
			t.Errorf("after the recovery: got %v, want it followed: %t", err, follows)
		}
		if err := mine.Confirm(t.Context(), before, lost.Document.Digest()); (err == nil) == follows {
			t.Errorf("with a voter from before the recovery: got %v, want a refusal: %t", err, follows)
		}
	}
}

// A node can copy an operator's name and public key. It lacks only the signature.
func TestPin_RejectsForgedAdoption(t *testing.T) {
	first := fsmtest.New(1, 1)
	stricter := first.Next(fsmtest.Stricter)
	restored := first.Next(func(d *federation.Document) {
		region := &d.Regions[0]
		region.Generation = d.Version
		region.LogKey, region.CosignKey = fsmtest.Key("log").Public(), fsmtest.Key("cosign").Public()
	})
	recovery := restored.Adopts()
	recovery["survivor"] = first.Document.Regions[0].Voters[0].NodeKey.String()
	recovery["entries"] = 1
	recovery["root"] = strings.Repeat("1", 64)

	// The second step leaves the chain of the first.
	mine := newLoggedInContext(t, first.Document)
	for _, step := range []struct {
		next  *federation.Document
		proof *pci.Envelope
	}{
		{stricter.Document, first.Operator("a", someMillis).Sign(action.FederationAdopt, stricter.Adopts(), "")},
		{restored.Document, first.Operator("a", someMillis+1000).Sign(action.RegionRecover, recovery, "")},
	} {
		genuine := (&entry.Adoption{Document: step.next.Canonical(), Proof: step.proof}).AppendCanonical(nil)
		forged := (&entry.Adoption{Document: step.next.Canonical(), Proof: fsmtest.ForgeProof(step.proof)}).AppendCanonical(nil)
		digest, name := step.next.Digest(), step.proof.Payload.Action

		if err := mine.Confirm(t.Context(), adoptionSource{forged}, digest); err == nil {
			t.Fatalf("a forged %s is confirmed, want an error", name)
		}
		if mine.hasPinned(digest) {
			t.Fatalf("a forged %s has moved the pin", name)
		}
		check.NoError(t, mine.Confirm(t.Context(), adoptionSource{genuine}, digest))

		edited := newLoggedInContext(t, first.Document)
		for want, stored := range map[error][]byte{nil: genuine, certificate.ErrAdoption: forged} {
			check.NoError(t, os.WriteFile(edited.Path(fileAdoptions), stored, 0o600))
			if err := edited.followDocuments(t.Context(), adoptionSource{}); !errors.Is(err, want) {
				t.Errorf("a stored %s gives %v, want %v", name, err, want)
			}
		}
	}
}

// An operator practices a restore. A month later, a colleague is removed who has kept the proof of that practice.
func TestPin_RestoreDrillRevivesNoRemovedOperator(t *testing.T) {
	eveKey := fsmtest.Key("eve")
	first := fsmtest.New(1, 1, func(d *federation.Document) {
		d.Regions[0].Operators = append(d.Regions[0].Operators, eveKey.Public())
		slices.SortFunc(d.Regions[0].Operators, func(a, b federation.Key) int { return bytes.Compare(a[:], b[:]) })
	})
	practiced := first.Next(func(d *federation.Document) {
		region := &d.Regions[0]
		region.Generation = d.Version
		region.LogKey, region.CosignKey = fsmtest.Key("log").Public(), fsmtest.Key("cosign").Public()
	})
	data := practiced.Adopts()
	data["survivor"] = first.Document.Regions[0].Voters[0].NodeKey.String()
	data["entries"] = 1
	data["root"] = strings.Repeat("1", 64)
	recovery := entry.Adoption{
		Document: practiced.Document.Canonical(),
		Proof:    first.Operator("a", someMillis).Sign(action.RegionRecover, data, ""),
	}

	later := int64(someMillis + 30*fsmtest.DayMillis)
	withoutEve := first.Next(func(d *federation.Document) {
		d.Regions[0].Operators = []federation.Key{first.Operators["a"].Public()}
	})
	genuine := adoptionSource{adoptionBy(first.Operator("a", later), withoutEve)}
	mine := newLoggedInContext(t, first.Document)
	if err := mine.Confirm(t.Context(), genuine, withoutEve.Document.Digest()); err != nil {
		t.Fatal(err)
	}

	eve := first.Operator("a", later)
	eve.Key = eveKey
	hers := practiced.Next(func(d *federation.Document) { d.Regions[0].Operators = []federation.Key{eveKey.Public()} })
	forged := adoptionSource{recovery.AppendCanonical(nil), adoptionBy(eve, hers)}
	if err := mine.Confirm(t.Context(), forged, hers.Document.Digest()); err == nil {
		t.Error("the login has pinned a document whose only operator was removed")
	}
	if err := mine.Confirm(t.Context(), genuine, withoutEve.Document.Digest()); err != nil {
		t.Errorf("the login no longer follows the real region: %v", err)
	}
}

func TestPin_StaysIfSuccessorCannotBeStored(t *testing.T) {
	check.E2E(t)
	table := histories.Table(t)
	history := table[slices.IndexFunc(table, func(c histories.Case) bool {
		return c.Valid() && c.Last.Version > c.Trusted.Version
	})]

	for _, file := range []string{fileAdoptions, fileLock, documentFileName(history.Last.Version)} {
		mine := newLoggedInContext(t, history.Trusted)
		blockFile(t, mine.Path(file))
		wantError(t, mine.Confirm(t.Context(), history, history.Last.Digest()), mine.Path(file))
		if !mine.hasPinned(history.Trusted.Digest()) {
			t.Errorf("the pin has moved without %s", file)
		}

		check.NoError(t, os.RemoveAll(mine.Path(file)))
		check.NoError(t, mine.Confirm(t.Context(), history, history.Last.Digest()))
	}

	mine := newLoggedInContext(t, history.Trusted)
	check.NoError(t, mine.writeFile(fileAdoptions, []byte("{\n")))
	wantError(t, mine.Confirm(t.Context(), history, history.Last.Digest()), "is corrupt; log in again")
}

// genesisLedger is a ledger of region a whose only entry activates a federation document.
type genesisLedger struct{ document *federation.Document }

func (genesisLedger) Region() string                            { return "a" }
func (genesisLedger) GenerationID() (string, error)             { return "", nil }
func (genesisLedger) VoterChanges() ([]int64, error)            { return nil, nil }
func (l genesisLedger) Document() (*federation.Document, error) { return l.document, nil }
func (l genesisLedger) DocumentText([32]byte) ([]byte, error)   { return l.document.Canonical(), nil }

func (l genesisLedger) Voters() ([]federation.Voter, error) { return l.document.Regions[0].Voters, nil }

func (l genesisLedger) NextDocument(from int64) (index int64, digest [32]byte, found bool, err error) {
	return 0, l.document.Digest(), from == 0, nil
}

func (l genesisLedger) Entry(int64) (*entry.Entry, error) {
	genesis := &entry.Entry{Kind: entry.KindGenesis}
	genesis.Outcome.DocumentDigest = fmt.Sprintf("%x", l.document.Digest())
	return genesis, nil
}

// startDocumentVoter starts the first voter of region a, which responds to every HTTP request with the served document.
// It returns the voter's multiaddr.
func startDocumentVoter(t *testing.T, fed *fsmtest.Federation, served *federation.Document) string {
	t.Helper()
	host := check.Must(p2p.NewHost(p2p.Config{Key: fed.Nodes["a"][0], Listen: []string{"/ip4/127.0.0.1/tcp/0"}}))
	t.Cleanup(func() { _ = host.Close() })
	access := p2p.NewAccess(p2p.AccessConfig{Region: "a", Client: func(peer.ID) bool { return true }})
	check.NoError(t, access.SetDocument(fed.Document))

	history := &discover.Source{
		Read:   func(read func(discover.Ledger) error) error { return read(genesisLedger{fed.Document}) },
		LogKey: func() (pci.Signer, error) { return fed.LogKeys["a"], nil },
	}
	peers := check.Must(p2p.NewPeerManager(host, access, p2p.PeerManagerConfig{Voters: history.Respond}))
	t.Cleanup(func() { _ = peers.Close() })

	listener := p2p.NewListener(host.ID())
	streams := p2p.ServeStream(host, access, p2p.ProtocolHTTP, p2p.Limits{ConcurrentMax: 64, PerPeerMax: 64}, listener.Handle)
	t.Cleanup(func() { _ = streams.Close() })
	server := &httptest.Server{Listener: listener, Config: &http.Server{
		ReadHeaderTimeout: check.Patience,
		Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", wire.MediaJSON)
			_, _ = w.Write(served.Canonical())
		}),
	}}
	server.Start()
	t.Cleanup(server.Close)

	return fmt.Sprintf("%s/p2p/%s", host.Addrs()[0], host.ID())
}

func TestPin_AcceptsOnlyLaterRelatedDocumentWithGivenDigest(t *testing.T) {
	check.E2E(t)
	first := fsmtest.New(1, 1)
	pinned := first.Next(fsmtest.Stricter)
	later := pinned.Next(fsmtest.OpenRegistration).Document
	substitute := pinned.Next(fsmtest.Unlimited).Document
	unrelated := pinned.Next(func(d *federation.Document) { d.Name = "other" }).Document

	for name, c := range map[string]struct {
		requested, served *federation.Document
		refusal           string
	}{
		"a later document":    {later, later, ""},
		"an earlier document": {first.Document, first.Document, "already trusts version 2"},
		"another federation":  {unrelated, unrelated, "does not belong to context"},
		"another digest":      {later, substitute, "has sent a different document"},
	} {
		t.Run(name, func(t *testing.T) {
			voter := startDocumentVoter(t, pinned, c.served)
			mine := check.Must(Store(t.TempDir()).Begin(readerRequest()))
			profile := &connect.Profile{Region: "a", Document: pinned.Document, Addresses: []string{voter}}
			check.NoError(t, mine.Finish(profile))

			err := mine.Pin(t.Context(), c.requested.Digest(), "test")

			want := pinned.Document
			if c.refusal == "" {
				check.NoError(t, err)
				want = c.requested
			} else {
				wantError(t, err, c.refusal)
			}
			check.Equal(t, check.Must(mine.Document()).Digest(), want.Digest())
		})
	}
}
