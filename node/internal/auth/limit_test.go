package auth

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestLimiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := NewLimiter(10)
		for i := range 10 {
			if wait := l.Take("a"); wait != 0 {
				t.Fatalf("request %d must wait %v", i+1, wait)
			}
		}

		if wait := l.Take("a"); wait != 100*time.Millisecond || l.Take("b") != 0 {
			t.Errorf("request 11 must wait %v, want 100ms, and another sender not at all", wait)
		}

		for i := range 3 * limitedMax {
			l.Take(fmt.Sprint(i))
			if i%(limitedMax/2) == 0 && l.Take("a") == 0 {
				t.Fatalf("after %d other senders, one that sends too much is forgotten", i)
			}
		}

		if n := len(l.now) + len(l.before); n > 2*limitedMax {
			t.Errorf("%d senders are remembered", n)
		}

		<-time.After(time.Second)
		if wait := l.Take("a"); wait != 0 {
			t.Errorf("after a pause, a request must wait %v", wait)
		}
	})
}
