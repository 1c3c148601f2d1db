package proofcmd

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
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
