package sim

import (
	"bytes"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/test/kit/check"
)

// TestBubble_RunsWithZeroT checks an undocumented property: a zero testing.T is enough to run a synctest bubble outside
// a test.
func TestBubble_RunsWithZeroT(t *testing.T) {
	t.Parallel()
	var passed time.Duration
	began := time.Now()
	synctest.Test(new(testing.T), func(*testing.T) {
		start := time.Now()
		done := make(chan struct{})
		go func() {
			<-time.After(24 * time.Hour)
			close(done)
		}()
		<-done
		synctest.Wait()
		passed = time.Since(start)
	})

	if took := time.Since(began); passed != 24*time.Hour || took >= passed {
		t.Errorf("%v passed in the bubble, %v outside", passed, took)
	}
}

// TestRun_ReportsLeakedGoroutines checks that Run returns an error if goroutines in the bubble never end, and that the
// process continues.
func TestRun_ReportsLeakedGoroutines(t *testing.T) {
	t.Parallel()
	err := Run(func() error {
		go func() { <-make(chan int) }()
		return nil
	})
	if err == nil || !strings.Contains(err.Error(), "deadlock") {
		t.Errorf("a goroutine that never ends gave %v", err)
	}
}

// TestRun checks that Run provides virtual time and returns panics as errors.
func TestRun(t *testing.T) {
	start := time.Now()
	if err := Run(func() error { <-time.After(24 * time.Hour); return nil }); err != nil {
		t.Fatal(err)
	}
	if time.Since(start) >= 24*time.Hour {
		t.Fatal("time was not virtual")
	}
	if err := Run(func() error { panic("x") }); err == nil || !strings.Contains(err.Error(), "panic: x") {
		t.Fatalf("a panic gave %v", err)
	}
}

// TestWatchdog_ReportsBlockedGoroutine stops virtual time: a goroutine waits for a lock whose holder waits for time.
// The runtime does not report this. The watchdog must report which goroutine waits.
func TestWatchdog_ReportsBlockedGoroutine(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	var waiting atomic.Bool
	var virtual time.Duration
	ended := make(chan error, 1)
	go func() {
		ended <- Run(func() error {
			start := time.Now()
			mu.Lock()
			done := make(chan struct{})
			go func() {
				defer close(done)
				blockOnMutex(&mu, &waiting)
			}()
			<-time.After(time.Hour)
			<-done
			virtual = time.Since(start)
			return nil
		})
	}()

	check.Eventually(t, check.Patience, "a goroutine waits for the lock", waiting.Load)
	dumps := make(chan []byte, 1)
	dog := NewWatchdog(200*time.Millisecond, func(d []byte) { dumps <- d })
	defer dog.Stop()

	dump := <-dumps
	if len(ended) > 0 {
		t.Fatal("virtual time did not stop")
	}
	mu.Unlock() // nobody in the bubble would do this
	if err := <-ended; err != nil {
		t.Fatal(err)
	}
	if virtual != time.Hour {
		t.Errorf("%v of virtual time passed", virtual)
	}
	if !bytes.Contains(dump, []byte("blockOnMutex")) {
		t.Errorf("the dump does not name who waits:\n%s", dump)
	}
}

//go:noinline
func blockOnMutex(mu *sync.Mutex, waiting *atomic.Bool) {
	waiting.Store(true)
	mu.Lock()
	mu.Unlock() //nolint:staticcheck,gocritic // the test needs a goroutine that waits for the lock
}

// TestWatchdog_StaysQuietDuringProgress checks that the watchdog reports nothing while a run makes progress.
func TestWatchdog_StaysQuietDuringProgress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, testWatchdogStaysQuiet) // in real time, a stall of the machine would look like one of the run
}

func testWatchdogStaysQuiet(t *testing.T) {
	const limit = 300 * time.Millisecond
	dog := NewWatchdog(limit, func([]byte) { t.Error("it barked") })
	tick := time.NewTicker(limit / 10)
	defer tick.Stop()

	for i := range 30 {
		switch i % 3 {
		case 0:
			dog.Observe(Progress{Virtual: time.Duration(i)})
		case 1:
			dog.Observe(Progress{Virtual: time.Duration(i), NodesUp: i})
		default:
			dog.Observe(Progress{Virtual: time.Duration(i), NodesUp: i, Phase: PhaseClose})
		}
		<-tick.C
	}

	dog.Stop()
}
