package login

import (
	"errors"
	"io/fs"
	"os"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/test/kit/check"
)

// The adoptions lead from the profile's document to the pinned one. If they were cleared while the old profile stays,
// the next command would start again from the document of the first login, whose keys may be retired.
func TestFinish_KeepsAdoptionsIfSaveFails(t *testing.T) {
	document := fsmtest.New(1, 1).Document
	c := newLoggedInContext(t, document)
	adoptions := []byte("an adoption\n")
	check.NoError(t, c.writeFile(fileAdoptions, adoptions))

	// A directory in its place keeps the profile from being saved.
	check.NoError(t, os.Remove(c.Path(fileProfile)), os.MkdirAll(c.Path(fileProfile)+"/blocked", 0o700))
	if err := c.Finish(&connect.Profile{Region: "a", Document: document}); err == nil {
		t.Fatal("Finish succeeded, although it could not save the profile")
	}

	got, err := c.readAdoptions()
	check.NoError(t, err)
	check.Equal(t, got, adoptions)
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

func TestContext_StaysPendingUntilAllFilesAreWritten(t *testing.T) {
	check.E2E(t)
	profile := &connect.Profile{Region: "a", Document: fsmtest.New(1, 1).Document}
	for _, file := range []string{fileAdoptions, fileDocument} {
		store := Store(t.TempDir())
		c := check.Must(store.Begin(readerRequest()))
		blockFile(t, c.Path(file))
		wantError(t, c.Finish(profile), "save context")

		c = check.Must(store.Open(c.Name))
		_, documentErr := c.Document()
		_, connectErr := c.Connect("test")
		confirmErr := c.Confirm(t.Context(), nil, profile.Document.Digest())
		for _, err := range []error{documentErr, connectErr, c.Pin(t.Context(), [32]byte{}, "test"), store.Use(c.Name)} {
			wantError(t, err, "run `bizra login` again")
		}
		wantError(t, confirmErr, "verify the node's federation document")

		check.NoError(t, os.RemoveAll(c.Path(file)))
		check.NoError(t, c.Finish(profile))
		check.NoError(t, c.Confirm(t.Context(), nil, profile.Document.Digest()))
	}
}

func TestContext_ReportsMissingFiles(t *testing.T) {
	c := newLoggedInContext(t, fsmtest.New(1, 1).Document)
	c.profile.Leased = true
	_, err := c.Profile()
	wantError(t, err, c.Path(fileInvitation))

	check.NoError(t, os.Remove(c.Path(fileLoginKey)))
	_, _, err = c.Agent()
	check.ErrorIs(t, err, fs.ErrNotExist)
	wantError(t, c.Pin(t.Context(), [32]byte{}, "test"), fileLoginKey)

	check.NoError(t, os.Remove(c.Path(fileDocument)))
	_, err = c.Document()
	check.ErrorIs(t, err, fs.ErrNotExist)
}

func TestOperatorKey_RequiresOperatorRole(t *testing.T) {
	c := &Context{Record: Record{Role: string(grant.Operator)}, signer: fsmtest.Key("unlocked")}
	check.Equal(t, check.Must(c.OperatorKey(nil)).Public(), c.signer.Public())

	c.Role = string(grant.Approver)
	_, err := c.OperatorKey(nil)
	wantError(t, err, "requires the operator role")
}
