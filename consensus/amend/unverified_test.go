package amend_test

import (
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/testregion"
)

// importMirrors gives region a imported mirrors of all other regions. They are unverified until verify is called.
func (c *cluster) importMirrors() (verify func()) {
	ledgers := map[string]*fsm.Machine{"a": c.regions["a"].Machine}
	others := c.fed.Document.RegionNames()[1:]
	for _, name := range others {
		origin := c.regions[name]
		seal := origin.Seal()
		origin.Apply(fsm.EncodeCertify(seal.Number, testregion.Certify(c.t, c.fed, seal.Checkpoint())))
		ledgers[name] = testregion.Imported(c.t, name, origin.Machine)
	}

	c.regions["a"].offline = false
	c.regions["a"].driver.Ledgers.Read = func(region string, read func(*fsm.View) error) error {
		return fsm.WithView(ledgers[region], read)
	}

	return func() {
		for _, name := range others {
			if err := ledgers[name].RecordVerification(fsm.Verification{Version: c.fed.Document.Version}); err != nil {
				c.t.Fatal(err)
			}
		}
	}
}

func TestAnUnverifiedMirrorEndsNoHandover(t *testing.T) {
	for name, begin := range map[string]func(*testing.T) *cluster{
		"by its report": func(t *testing.T) *cluster {
			c := newCluster(t, 4)
			c.regions["a"].offline = true
			c.change(fsmtest.Stricter)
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
				if taken, err := a.View().Attestation().LocksTaken(); err != nil || taken != want || a.Machine.ActiveDocument().Version != 2 {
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

func TestAnUnverifiedMirrorApprovesNoDocument(t *testing.T) {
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
func TestAForgedLedgerEndsNoHandover(t *testing.T) {
	for name, forge := range map[string]func(*testing.T, *fsmtest.Federation, string) *fsm.Machine{
		"with another version 2": func(t *testing.T, _ *fsmtest.Federation, region string) *fsm.Machine {
			forged := newCluster(t, 4)
			forged.change(fsmtest.OpenRegistration)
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
			if taken, err := a.View().Attestation().LocksTaken(); err != nil || taken || a.commands != 1 {
				t.Errorf("region a has taken over the locks: %t (%v), with %d commands; want only its report",
					taken, err, a.commands)
			}
		})
	}
}
