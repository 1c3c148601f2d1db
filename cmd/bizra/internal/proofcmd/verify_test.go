package proofcmd

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestVerify_RejectsForgedSignature(t *testing.T) {
	r := testregion.New(t, fsmtest.New(4, 1), "a")
	_, step := r.Session("alice", "s1")
	bundle := r.Bundle(r.Seal(), step.Index, "")
	document := filepath.Join(t.TempDir(), "federation.json")
	check.NoError(t, os.WriteFile(document, r.Document().Canonical(), 0o600))

	genuine := bundle.Certificate
	fork := checkpoint.OriginNote(r.Fed.Certificate("a", step.Index+1, merkle.Hash{1}, r.Now))
	for want, change := range map[error]func([]byte) []byte{nil: bytes.Clone, certificate.ErrInvalid: fsmtest.ForgeNote} {
		bundle.Certificate = change(genuine)
		evidence := check.Must((&checkpoint.Evidence{First: checkpoint.OriginNote(genuine), Second: change(fork)}).Marshal())

		for name, file := range map[string][]byte{
			"a bundle": check.Must(bundle.Marshal()),
			"evidence": check.Must(json.Marshal(map[string]any{"region": "a", "evidence": evidence})),
		} {
			cmd := NewCmdVerify()
			cmd.SetArgs([]string{"-", "--federation", document})
			cmd.SetIn(bytes.NewReader(file))
			cmd.SetOut(io.Discard)
			cmd.SetErr(io.Discard)
			if err := cmd.ExecuteContext(t.Context()); !errors.Is(err, want) {
				t.Errorf("%s gives %v, want %v", name, err, want)
			}
		}
	}
}

// After a restart, two different entries can have valid bundles for the same index.
func TestVerify_ReportsRestart(t *testing.T) {
	before := fsmtest.New(4, 1)
	restarted := before.Without("c", "d")
	latest := restarted.Next(fsmtest.Stricter)
	const (
		replaced = "restarted without a quorum in version 2: entries that were attested before then may have been lost"
		earlier  = "restarted without a quorum in version 2: this bundle is from before then"
	)

	for name, c := range map[string]struct {
		signers *fsmtest.Federation
		files   []*fsmtest.Federation // earlier documents beside the trusted one
		flags   []string
		want    string
		err     error
	}{
		"a later bundle":                    {signers: latest, want: replaced},
		"an earlier bundle":                 {signers: before, want: earlier, err: ErrEarlierKeys},
		"an earlier bundle, which verifies": {before, []*fsmtest.Federation{before, restarted}, nil, earlier, ErrEarlierKeys},
		"an earlier bundle that is allowed": {before, []*fsmtest.Federation{before, restarted}, []string{"--allow-earlier"}, earlier, nil},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			trusted := filepath.Join(dir, "federation.json")
			check.NoError(t, os.WriteFile(trusted, latest.Document.Canonical(), 0o600))
			for _, fed := range c.files {
				file := filepath.Join(dir, fmt.Sprintf("federation-%d.json", fed.Document.Version))
				check.NoError(t, os.WriteFile(file, fed.Document.Canonical(), 0o600))
			}

			r := testregion.New(t, c.signers, "a")
			_, step := r.Session("alice", "s1")
			bundle := check.Must(r.Bundle(r.Seal(), step.Index, "").Marshal())

			var out bytes.Buffer
			cmd := NewCmdVerify()
			cmd.SetArgs(append([]string{"-", "--federation", trusted}, c.flags...))
			cmd.SetIn(bytes.NewReader(bundle))
			cmd.SetOut(&out)
			cmd.SetErr(&out)
			err := cmd.ExecuteContext(t.Context())

			said := fmt.Sprintln(out.String(), err)
			if !errors.Is(err, c.err) || !strings.Contains(said, c.want) || strings.Contains(said, "Export a new bundle") {
				t.Errorf("got %s, want the error %v and %q", said, c.err, c.want)
			}
		})
	}
}
