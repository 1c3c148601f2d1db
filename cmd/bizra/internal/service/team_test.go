package service

import (
	"encoding/json"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
)

// FuzzTeam reads the file that says which region a laptop joined.
func FuzzTeam(f *testing.F) {
	document := fsmtest.New(2, 3).Document
	good, err := json.Marshal(Team{
		Version:   fileVersion,
		Addresses: []string{"/ip4/127.0.0.1/tcp/4420/p2p/12D3KooWSGMiMRAHZ9gzhUrLy3zMUkorUDDxAuJXBtXn8iThaUKp"},
		Region:    document.Regions[0].Name,
		Document:  document.Canonical(),
	})
	if err != nil {
		f.Fatal(err)
	}
	if _, err := parse(good); err != nil {
		f.Fatalf("the seed is refused: %v", err)
	}

	f.Add(good)
	f.Add([]byte(`{"version":1,"region":"a","document":null}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		joined, err := parse(text)
		if err != nil {
			return
		}
		// The service needs the result of these methods.
		nodes, err := joined.nodes()
		if err != nil || joined.KeyName() == "" {
			t.Errorf("%d nodes (%v) of %s", len(nodes), err, joined.Title())
		}
	})
}
