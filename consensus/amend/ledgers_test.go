package amend_test

import (
	"errors"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestLedgers_IgnoreReportsInUnverifiedMirror(t *testing.T) {
	for name, begin := range map[string]func(*testing.T) *cluster{
		"by its report": func(t *testing.T) *cluster {
			c := newCluster(t, 4)
			c.regions["a"].offline = true
			c.changeDocument(fsmtest.Stricter)
			return c
		},
		"by its genesis": func(t *testing.T) *cluster {
			c := newCluster(t, 4, fsmtest.Later(2))
			c.regions["a"].offline = true
			c.settle()
			return c
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := begin(t)
			wantTaken := func(want bool) {
				t.Helper()
				c.settle()

				a := c.regions["a"]
				if taken, err := a.View().Attestation().HandoverDone(); err != nil || taken != want || a.Machine.ActiveDocument().Version != 2 {
					t.Errorf("region a has version %d, and has taken over the locks: %t (%v); want 2 and %t",
						a.Machine.ActiveDocument().Version, taken, err, want)
				}
			}

			verify := c.importMirrors()
			wantTaken(false)
			verify()
			wantTaken(true)
		})
	}
}

func TestLedgers_IgnoreUnverifiedApprovalsOfDocument(t *testing.T) {
	c := newCluster(t, 4)
	c.approve(fsmtest.Stricter)
	verify := c.importMirrors()

	a := c.regions["a"]
	a.driver.Poll(t.Context(), a)
	if a.commands > 0 {
		t.Error("region a has prepared a document because of approvals in unverified mirrors")
	}

	verify()
	a.driver.Poll(t.Context(), a)
	if a.commands == 0 {
		t.Error("region a does not prepare the document after its mirrors are verified")
	}
}

// Region a has the true version 2. Former voters of all other regions serve it forged ledgers.
func TestLedgers_IgnoreReportsInForgedMirror(t *testing.T) {
	for name, forge := range map[string]func(*testing.T, *fsmtest.Federation, string) *fsm.Machine{
		"with another version 2": func(t *testing.T, _ *fsmtest.Federation, region string) *fsm.Machine {
			forged := newCluster(t, 4)
			forged.changeDocument(fsmtest.OpenRegistration)
			return forged.regions[region].Machine
		},
		"that begins with version 2": func(t *testing.T, active *fsmtest.Federation, region string) *fsm.Machine {
			return testregion.New(t, active, region).Machine
		},
	} {
		t.Run(name, func(t *testing.T) {
			a := newCluster(t, 4).regions["a"]
			a.Adopt(fsmtest.Stricter)

			ledgers := map[string]*fsm.Machine{"a": a.Machine}
			for _, region := range []string{"b", "c", "d"} {
				ledgers[region] = forge(t, a.Fed, region)
			}
			a.driver.Ledgers.Read = func(region string, read func(*fsm.View) error) error {
				return fsm.WithView(ledgers[region], read)
			}

			for range 3 {
				a.driver.Poll(t.Context(), a)
			}
			if taken, err := a.View().Attestation().HandoverDone(); err != nil || taken || a.commands != 1 {
				t.Errorf("region a has taken over the locks: %t (%v), with %d commands; want only its report",
					taken, err, a.commands)
			}
		})
	}
}

// TestLedgers_DistinguishUnreadableStateFromMissingDocument: the HTTP API responds with 404 for [fsm.ErrNotFound], and
// a client would stop asking.
func TestLedgers_DistinguishUnreadableStateFromMissingDocument(t *testing.T) {
	c := newCluster(t, 2)
	ledgers := c.regions["a"].driver.Ledgers
	if _, err := ledgers.DocumentText([32]byte{1}); !errors.Is(err, fsm.ErrNotFound) {
		t.Errorf("an unknown document: %v, want %v", err, fsm.ErrNotFound)
	}

	c.noMirror[[2]string{"a", "a"}] = true
	if _, err := ledgers.DocumentText([32]byte{1}); err == nil || errors.Is(err, fsm.ErrNotFound) {
		t.Errorf("with a state that cannot be read: %v, want the error of the read", err)
	}
	if text, err := ledgers.DocumentText(c.fed.Document.Digest()); err != nil || len(text) == 0 {
		t.Errorf("a document that a mirror has: %d bytes, %v", len(text), err)
	}
}

// Region a's mirror of b has adopted version 2.
func TestLedgers_IgnoreDecisionSignedByOtherKeys(t *testing.T) {
	for name, fed := range map[string]*fsmtest.Federation{
		"valid": fsmtest.New(4, 1), "forged": fsmtest.NewSeeded("other keys", 4, 1),
	} {
		c := newCluster(t, 4)
		c.regions["b"].Region = testregion.New(t, fed, "b")
		c.regions["b"].Adopt(fsmtest.Stricter)

		votes := check.Must(c.regions["a"].driver.Ledgers.Federation())
		if step := votes.AdoptStep(); (step != nil) != (name == "valid") {
			t.Errorf("after a %s decision, the step that adopts it is %+v", name, step)
		}
	}
}
