package setup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testagent"
)

func TestAmend_RejectsInvalidChange(t *testing.T) {
	damaged := filepath.Join(t.TempDir(), "region-log-2.key")
	check.NoError(t, os.WriteFile(damaged, []byte("x"), fileMode))
	doc := fsmtest.New(2, 1).Document

	for says, change := range map[string]Amendment{
		"unknown region":        {RemoveRegion: "zz"},
		`voter "zz" not found`:  {Addresses: map[string][]string{"zz": nil}},
		"specify which":         {OperatorsNeeded: 2},
		`--region "zz"`:         {Region: "zz", NewKeys: t.TempDir()},
		`--recovery-key "x"`:    {Region: "a", RecoveryKey: "x"},
		"directory for new key": {Region: "a", NewKeys: filepath.Join(damaged, "keys")},
		damaged:                 {Region: "a", NewKeys: filepath.Dir(damaged)},
	} {
		if next, _, err := Amend(doc, &change); next != nil || err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("%+v: got %v, want an error that says %q", change, err, says)
		}
	}
}

func TestAmend_UsesKeyInSSHAgent(t *testing.T) {
	dir, key := t.TempDir(), fsmtest.Key("in an agent")
	check.NoError(t, os.WriteFile(filepath.Join(dir, "region-log-2.key"), []byte(testagent.PublicLine(key)), fileMode))

	next, files, err := Amend(fsmtest.New(1, 1).Document, &Amendment{NewKeys: dir})
	check.NoError(t, err)
	if next.Regions[0].LogKey != key.Public() || files[0].Created || !strings.Contains(files[0].Kind, "SSH agent") {
		t.Errorf("the log key is %v, from %+v; want the agent's", next.Regions[0].LogKey, files[0])
	}
}
