package sim

import (
	"bytes"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/test/kit/check"
)

// TestWatchdog_ReportsBlockedGoroutine stops virtual time: a goroutine waits for a lock whose holder waits for time. The runtime does not
// report this. The watchdog must report which goroutine waits.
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
	if !bytes.Contains(dump, []byte("waitsForTheLock")) {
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
			dog.Saw(Progress{Virtual: time.Duration(i)})
		case 1:
			dog.Saw(Progress{Virtual: time.Duration(i), NodesUp: i})
		default:
			dog.Saw(Progress{Virtual: time.Duration(i), NodesUp: i, Phase: PhaseClose})
		}
		<-tick.C
	}

	dog.Stop()
}
