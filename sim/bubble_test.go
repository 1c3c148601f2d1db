package sim

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// TestBubble_RunsWithZeroT checks an undocumented property: a zero testing.T is enough to run a synctest bubble outside a
// test.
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

// TestRun_ReportsLeakedGoroutines checks that Run returns an error if goroutines in the bubble never end, and that the process
// continues.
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
