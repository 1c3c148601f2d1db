package datadir

import (
	"encoding/json"
	"testing"
)

// FuzzIdentity checks that node.json has a version or is refused.
func FuzzIdentity(f *testing.F) {
	good, err := json.Marshal(Identity{Version: FormatVersion, Name: "a-1", Region: "a", Role: RoleVoter})
	if err != nil {
		f.Fatal(err)
	}

	f.Add(good)
	f.Add([]byte(`{"v":2}`))
	f.Add([]byte(`[]`))
	f.Add([]byte(`null`))
	f.Fuzz(func(t *testing.T, text []byte) {
		if id, err := parseIdentity(text); err == nil && id.Version <= 0 {
			t.Fatalf("version %d was taken", id.Version)
		}
	})
}
