package status

import (
	"maps"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/gossip/members"
	"github.com/bizra/bizra/protocol/checkpoint"
)

func TestClaimedNames_PreventImpersonation(t *testing.T) {
	var heard []members.Peer
	want := map[string]string{}
	for id, name := range map[string][2]string{
		"000001": {"eu-1", "eu-1~000001"},
		"000002": {"own", "own~000002"},
		"000003": {"twin", "twin~000003"},
		"000004": {"twin", "twin~000004"},
		"000005": {"eu-1 ", "eu-1 ~000005"},
		"000006": {"\u0435u-1", "\u0435u-1~000006"},
		"000007": {"twin~000003", "twin~000003~000007"},
		"000008": {"honest", "honest"},
		"000009": {},
		"000010": {},
	} {
		heard, want[id] = append(heard, members.Peer{ID: id, Name: name[0]}), name[1]
	}

	if got := (nodeNames{"voter": {Name: "eu-1"}}).claimedNames(heard, "own"); !maps.Equal(got, want) {
		t.Errorf("the names are %q, want %q", got, want)
	}
}

// TestTimeOf_ClampsFutureCertificate: no client could read an answer with the year 10,000, so one region would break the
// pages of all.
func TestTimeOf_ClampsFutureCertificate(t *testing.T) {
	fed, now := fsmtest.New(1, 1), time.UnixMilli(5000)
	for at, want := range map[int64]int64{7: 7, time.Date(10_000, 1, 1, 0, 0, 0, 0, time.UTC).UnixMilli(): 5000} {
		note, err := checkpoint.Sign(&checkpoint.Checkpoint{Origin: fed.Document.Origin("a"), Size: 7, TimeMillis: at, Document: 1, DocumentDigest: fed.Document.Digest()}, fed.LogKeys["a"])
		if got := timeOf(note, now); err != nil || int64(got) != want {
			t.Errorf("the log time %d is shown as %d (%v), want %d", at, got, err, want)
		}
	}
}
