package node

import (
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/internal/check"
	"github.com/bizra/bizra/internal/testfed"
)

// TestANodeSaysWhomItWaitsFor: the message has the address of a founding voter that is down, or says that there is none.
func TestANodeSaysWhomItWaitsFor(t *testing.T) {
	const nobody = "/ip4/127.0.0.1/tcp/1"
	fed := testfed.New(1, 3, func(d *federation.Document) { d.Regions[0].Voters[1].Addresses = []string{nobody} })
	n, err := Start(t.Context(), Config{Home: fed.Home(t, "a", 0), Listen: []string{"/ip4/127.0.0.1/tcp/0"}})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	}()
	says := func() bool {
		reason := n.NotReady()
		return strings.Contains(reason, "waiting for a-2 ("+nobody+": ") && strings.Contains(reason, "refused), a-3 (its address is not known here")
	}
	if !check.Within(20*time.Second, says) {
		t.Errorf("it says: %s", n.NotReady())
	}
}

func TestWaitsAreLoggedNowAndThen(t *testing.T) {
	var w waitLog
	began := time.Unix(1_800_000_000, 0)
	for _, c := range []struct {
		at         time.Duration
		about      string
		tell, over bool
	}{
		{0, "election", false, false}, {2 * time.Second, "", false, false}, // too short to log
		{10 * time.Second, "a-2 a-3", false, false}, {15 * time.Second, "a-2 a-3", true, false}, {17 * time.Second, "a-2 a-3", false, false},
		{18 * time.Second, "a-3", false, false}, {23 * time.Second, "a-3", true, false}, {622 * time.Second, "a-3", false, false},
		{623 * time.Second, "a-3", true, false}, {630 * time.Second, "", false, true}, {632 * time.Second, "", false, false},
	} {
		if tell, over := w.update(began.Add(c.at), c.about); tell != c.tell || over != c.over {
			t.Errorf("after %v, waiting for %q: logged %v, over %v, want %v, %v", c.at, c.about, tell, over, c.tell, c.over)
		}
	}
	if w.began != began.Add(10*time.Second) {
		t.Errorf("the wait began at %v", w.began)
	}
}
