package histories_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"os"
	"slices"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/go/verify"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/test/kit/histories"
	"github.com/bizra/bizra/test/kit/vectors"
)

var rewrite = flag.Bool("rewrite-vectors", false, "regenerate test/testdata/vectors/histories.json")

// The lake, logins and workstations run the same table in their packages.
func TestVerifyBundle_RejectsForgedHistories(t *testing.T) {
	for _, c := range histories.Table(t) {
		t.Run(c.Name, func(t *testing.T) {
			want := func(verifier string, err, refusal error) {
				t.Helper()
				if c.Valid() && err != nil || !c.Valid() && !errors.Is(err, refusal) {
					t.Errorf("%s: got %v, want it valid: %t", verifier, err, c.Valid())
				}
			}

			if got := failedStep(c.Bundle(), c.Trusted); got != c.Fails {
				t.Errorf("the bundle fails at %q, want %q", got, c.Fails)
			}

			trust, err := verify.NewTrust(c.Trusted.Canonical(), "")
			if err == nil {
				_, err = trust.Verify(c.Bundle())
			}
			want("package verify", err, certificate.ErrInvalid)

			cfg := fsm.Config{Region: "a", Own: c.Trusted}
			imp, err := snapshot.Import(t.Context(), store.NewMemory(fsm.Series()...), cfg, bytes.NewReader(c.Snapshot()))
			if err == nil {
				err = snapshot.Feed(t.Context(), imp, c.View.Ledger(), func(string, int64, int64) {})
			}
			want("snapshot", err, snapshot.ErrUntrusted)

			_, err = audit.Run(t.Context(), audit.Config{Source: c, Store: store.NewMemory(), Document: c.Trusted})
			want("audit", err, audit.ErrInvalid)

			dir := t.TempDir()
			_, err = backup.Run(t.Context(), backup.Config{Source: c, Dir: backup.Dir(dir), Document: c.Trusted})
			want("backup", err, audit.ErrInvalid)
			if files, _ := os.ReadDir(dir); !c.Valid() && len(files) > 1 {
				t.Errorf("the refused backup has the files %v, want only its file lock", files)
			}
		})
	}
}

func failedStep(bundle []byte, trusted *federation.Document) string {
	for _, step := range certificate.VerifyBundle(bundle, trusted).Steps {
		if step.Status == certificate.Failed {
			return step.Name
		}
	}
	return ""
}

const about = "Genuine and forged histories of a federation: see 'The light client' in docs/spec/protocol.md. " +
	"In each case, bundle is the text to verify, and trusted is the text of the one document that the verifier trusts. " +
	"fails is the first step that fails, or empty if the bundle is valid."

type vectorFile struct {
	About string   `json:"about"`
	Cases []vector `json:"cases"`
}

type vector struct {
	Name    string `json:"name"`
	Fails   string `json:"fails"`
	Trusted string `json:"trusted"`
	Bundle  string `json:"bundle"`
}

// After a change of the table, run
//
//	go test ./test/kit/histories -run TestVectors -rewrite-vectors
func TestVectors(t *testing.T) {
	table := vectorFile{About: about}
	for _, c := range histories.Table(t) {
		table.Cases = append(table.Cases, vector{c.Name, c.Fails, string(c.Trusted.Canonical()), string(c.Bundle())})
	}

	if *rewrite {
		text, err := json.MarshalIndent(table, "", " ")
		if err == nil {
			err = os.WriteFile("../../testdata/vectors/histories.json", append(text, '\n'), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}

	var file vectorFile
	vectors.Load(t, "histories.json", &file)
	if !slices.EqualFunc(file.Cases, table.Cases, func(a, b vector) bool { return a.Name == b.Name && a.Fails == b.Fails }) {
		t.Fatal("the file has other cases than the table: run this test with -rewrite-vectors")
	}

	for _, c := range file.Cases {
		trusted, err := federation.Parse([]byte(c.Trusted))
		if err != nil {
			t.Fatal(err)
		}
		if got := failedStep([]byte(c.Bundle), trusted); got != c.Fails {
			t.Errorf("%s: the bundle fails at %q, want %q", c.Name, got, c.Fails)
		}
	}
}
