package follow

import (
	"testing"
)

func TestFeed_AdvanceWakesAllWaiters(t *testing.T) {
	f := NewFeed(3)
	a, b := f.Changed(), f.Changed()
	select {
	case <-a:
		t.Fatal("woken by nothing")
	default:
	}

	f.Advance(3, true)
	<-a
	<-b
	if f.Size() != 3 || f.Changed() == a {
		t.Fatal("the feed did not move on")
	}
}

// TestFeed_CertifiedWakesWithoutChangingSize checks that Certified wakes waiting goroutines and does not change the
// size.
func TestFeed_CertifiedWakesWithoutChangingSize(t *testing.T) {
	f := NewFeed(3)
	changed := f.Changed()
	f.NotifyCertificate()
	select {
	case <-changed:
	default:
		t.Error("nobody was woken")
	}

	if f.Size() != 3 {
		t.Errorf("the size is %d", f.Size())
	}
}
