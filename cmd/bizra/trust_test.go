package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/root"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/testregion"
)

// The verifier pins the newest document, and keeps the earlier versions beside it, as the home of every node does. Keys
// that were a quorum under version 1 invent a ledger a month later.
func TestSecurityVerifyRefusesAFormerQuorum(t *testing.T) {
	rekeyed := []*fsmtest.Federation{fsmtest.New(1, 1, fsmtest.OpenRegistration)}
	rekeyed = append(rekeyed, rekeyed[0].Next(func(d *federation.Document) {
		d.SetKeys(&d.Regions[0], fsmtest.Key("new-log").Public(), fsmtest.Key("new-cosign").Public())
	}))
	grown := []*fsmtest.Federation{fsmtest.New(2, 1, fsmtest.OpenRegistration)}
	for _, region := range fsmtest.New(7, 1).Document.Regions[2:] {
		grown = append(grown, grown[len(grown)-1].Next(func(d *federation.Document) {
			region.Generation = d.Version
			d.Regions = append(d.Regions, region)
		}))
	}

	for name, versions := range map[string][]*fsmtest.Federation{
		"a key that was replaced": rekeyed,
		"two of seven regions":    grown,
	} {
		first, newest := versions[0], versions[len(versions)-1].Document
		forger := testregion.New(t, first, "a")
		forger.Now += (30 * 24 * time.Hour).Milliseconds()
		invented := forger.Accept(first.Agent("ada-workstation.claude-code", forger.Now).Sign("session.open", map[string]any{"region": "a", "session": "invented"}, ""))
		bundle, err := forger.Bundle(forger.Seal(), invented.Index, "").Marshal()
		if err != nil {
			t.Fatal(err)
		}

		dir, files := t.TempDir(), map[string][]byte{"bundle.json": bundle, "federation.json": newest.Canonical()}
		for _, f := range versions[:len(versions)-1] {
			files[fmt.Sprintf("federation-%d.json", f.Document.Version)] = f.Document.Canonical()
		}

		for name, text := range files {
			if err := os.WriteFile(filepath.Join(dir, name), text, 0o600); err != nil {
				t.Fatal(err)
			}
		}

		var out strings.Builder
		args := []string{
			"verify", filepath.Join(dir, "bundle.json"), "--json", "--federation",
			filepath.Join(dir, "federation.json"), "--pin", fmt.Sprintf("%x", newest.Digest()),
		}
		if run(t.Context(), args, strings.NewReader(""), &out, &out) == root.ExitOK {
			t.Errorf("%s forged a bundle, and a verifier with version %d gets %.66s",
				name, newest.Version, out.String())
		}
	}
}

// An unset variable in a script must not switch a check off.
func TestEmptyTrustOptionsAreRefused(t *testing.T) {
	tried := 0
	var visit func(c *cobra.Command)
	visit = func(c *cobra.Command) {
		for _, name := range []string{"federation", "digest", "pin"} {
			if c.Flags().Lookup(name) == nil {
				continue
			}

			for _, other := range []string{"federation", "digest", "pin", "data-dir", "out"} { // some are needed
				if c.Flags().Lookup(other) != nil {
					_ = c.Flags().Set(other, "x") // these are texts
				}
			}

			_ = c.Flags().Set(name, "")
			if err := c.PreRunE(c, nil); root.ExitCode(err) != root.ExitUsage || !strings.Contains(err.Error(), "--"+name) {
				t.Errorf(`%s --%s "": got %v, want a usage error that names the flag`, c.CommandPath(), name, err)
			}

			tried++
		}
		for _, below := range c.Commands() {
			visit(below)
		}
	}

	visit(newRootCommand())
	if tried < 8 {
		t.Errorf("only %d options were tried", tried)
	}
}
