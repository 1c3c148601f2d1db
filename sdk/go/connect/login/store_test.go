package login

import (
	"bytes"
	"errors"
	"os"
	"sync"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
)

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
		if len(key) == 0 {
			t.Errorf("login %d failed", i)
		} else if !bytes.Equal(key, keys[0]) {
			t.Errorf("login %d got a key of its own, want that of the first", i)
		}
	}

	other := readerRequest()
	other.Invitation = "another invitation"
	if _, err := store.Begin(other); !errors.Is(err, ErrExists) {
		t.Errorf("another invitation for the same name: got %v, want ErrExists", err)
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

	left, err := os.ReadDir(string(store))
	check.NoError(t, err)
	if len(left) > 0 {
		t.Errorf("the store has %v, want nothing", left)
	}
}

func TestStore_ListReturnsIntactContextsBesideCorruptOne(t *testing.T) {
	check.E2E(t)
	for record, want := range map[string]string{`{"version":`: "unexpected end", `{"version":9}`: "unsupported version 9"} {
		intact := newLoggedInContext(t, fsmtest.New(1, 1).Document)
		request := readerRequest()
		request.Name, request.Invitation = "corrupt", "another invitation"
		check.NoError(t, check.Must(intact.store.Begin(request)).writeFile(fileRecord, []byte(record)))

		listed, err := intact.store.List()
		wantError(t, err, want)
		wantError(t, intact.store.Use("corrupt"), want)
		if len(listed) != 1 {
			t.Fatalf("got %d contexts, want only %s", len(listed), intact.Name)
		}
		check.Equal(t, listed[0].Name, intact.Name)
		check.Equal(t, intact.store.Current(), intact.Name)
	}
}
