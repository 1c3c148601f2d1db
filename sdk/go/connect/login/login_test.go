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
	"strings"
	"sync"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/histories"
)

func readerRequest() Request {
	return Request{Federation: "acme", Region: "a", Role: "reader", Invitation: "line"}
}

func newLoggedInContext(t *testing.T, document *federation.Document) *Context {
	t.Helper()
	c, err := Store(t.TempDir()).Begin(readerRequest())
	if err == nil {
		err = c.Finish(&connect.Profile{Region: "a", Document: document})
	}
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestBegin_SharesKeysForSameInvitation(t *testing.T) {
	store := Store(t.TempDir())
	keys := make([][]byte, 8)
	var logins sync.WaitGroup
	for i := range keys {
		logins.Go(func() {
			if c, err := store.Begin(readerRequest()); err == nil {
				keys[i], _ = os.ReadFile(c.Path(fileLoginKey))
			}
		})
	}
	logins.Wait()

	for i, key := range keys {
		if len(key) == 0 || !bytes.Equal(key, keys[0]) {
			t.Errorf("login %d failed or got a key of its own, want that of the first", i)
		}
	}

	other := readerRequest()
	other.Invitation = "another line"
	if _, err := store.Begin(other); !errors.Is(err, ErrExists) {
		t.Errorf("another line for the same name: got %v, want ErrExists", err)
	}
	if store.Use("acme/a") == nil {
		t.Error("a pending context became the current one")
	}
}

func TestBegin_LeavesNothingOnFailure(t *testing.T) {
	store := Store(t.TempDir())
	short := func() ([]byte, error) { return []byte("short"), nil }
	for _, req := range []Request{{Name: ".."}, {Name: None}, {Name: "a", Role: "operator", Passphrase: short}} {
		if _, err := store.Begin(req); err == nil {
			t.Errorf("context %q was made, want an error", req.Name)
		}
	}
	for _, name := range []string{"", ".", ".."} {
		if err := store.Remove(name); !errors.Is(err, ErrNotFound) {
			t.Errorf("removing %q: got %v, want ErrNotFound", name, err)
		}
	}

	if left, err := os.ReadDir(string(store)); err != nil || len(left) > 0 {
		t.Errorf("the store has %v (%v), want nothing", left, err)
	}
}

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
			followed := mine.follow(t.Context(), region)
			pinned, err := mine.Document()
			if err != nil {
				t.Fatal(err)
			}
			if pinned.Version != c.want || (followed == nil) != (c.want == 2) {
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
		if (err != nil) != (c.Fails == histories.Document) || !mine.hasPinned(want.Digest()) {
			t.Errorf("%s: got %v, want version %d with digest %x to be pinned", c.Name, err, want.Version, want.Digest())
		}
	}
}

// adoptionSource serves the texts of adoptions, from version 2 on.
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

// The adoptions lead from the profile's document to the pinned one. If they were cleared while the old profile stays,
// the next command would start again from the document of the first login, whose keys may be retired.
func TestFinish_KeepsAdoptionsIfSaveFails(t *testing.T) {
	document := fsmtest.New(1, 1).Document
	c := newLoggedInContext(t, document)
	adoptions := []byte("an adoption\n")
	check.NoError(t, c.write(fileAdoptions, adoptions))

	// A directory in its place keeps the profile from being saved.
	check.NoError(t, os.Remove(c.Path(fileProfile)), os.MkdirAll(c.Path(fileProfile)+"/blocked", 0o700))
	if err := c.Finish(&connect.Profile{Region: "a", Document: document}); err == nil {
		t.Fatal("Finish succeeded, although it could not save the profile")
	}

	if got, err := c.readAdoptions(); err != nil || !bytes.Equal(got, adoptions) {
		t.Errorf("after the failure, the adoptions are %q, %v; want %q", got, err, adoptions)
	}
}

func TestAbandon_KeepsAdmittedContext(t *testing.T) {
	admitted := newLoggedInContext(t, fsmtest.New(1, 1).Document)
	check.NoError(t, os.Remove(admitted.Path(fileProfile)), admitted.load())
	if !admitted.Pending() {
		t.Fatal("a context without a profile is not pending, so nothing is checked")
	}

	check.NoError(t, admitted.Abandon())
	if _, err := admitted.LoginKey(); err != nil {
		t.Errorf("an admitted context that has lost its profile also lost its key: %v", err)
	}

	refused := check.Must(Store(t.TempDir()).Begin(readerRequest()))
	check.NoError(t, refused.Abandon())
	if _, err := refused.LoginKey(); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("reading the key of a context that was never admitted gave %v, want that it is gone", err)
	}
}
