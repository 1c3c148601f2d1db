package frozen_test

import (
	"path/filepath"
	"slices"
	"testing"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/corpus"
)

const loginDir = ".bizra/contexts/acme+eu" // in login.tar.gz

func TestHomes_KeepSignedSettingsAndLog(t *testing.T) {
	onlyInIndex := corpus.ReadReports(t).Workstation.OnlyInIndex
	for _, name := range []string{"workstation", "team-workstation"} {
		t.Run(name, func(t *testing.T) {
			dir := corpus.Home(t, name+".tar.gz")
			t.Setenv("HOME", dir)
			home, err := homedir.Open(filepath.Join(dir, ".bizra"))
			check.NoError(t, err)
			defer home.Close()

			policy, err := home.Policy()
			check.NoError(t, err)
			check.Equal(t, home.IsProtected(), true)
			check.Equal(t, home.ChangesToSign(policy), nil)

			got, want := map[string]string{}, map[string]string{}
			for line, err := range home.Store.Records() {
				check.NoError(t, err)
				got[line.ID] = line.Command
			}
			for _, call := range corpus.DecodeLines[wire.Call](t, corpus.Read(t, "expected/"+name+"-log.jsonl")) {
				if !slices.Contains(onlyInIndex, call.ID) {
					want[call.ID] = call.Command
				}
			}
			check.Equal(t, got, want)
		})
	}
}

func TestLogin_DecryptsOperatorKey(t *testing.T) {
	path := filepath.Join(corpus.Extract(t, "login.tar.gz"), loginDir, "operator.key")
	key, err := keyfile.OpenProtected(path, func() ([]byte, error) { return []byte(corpus.Passphrase), nil })
	check.NoError(t, err)

	document := check.Must(federation.Parse(corpus.Read(t, "team-federation.json")))
	check.Equal(t, []federation.Key{key.Public()}, document.Regions[0].Operators)
}
