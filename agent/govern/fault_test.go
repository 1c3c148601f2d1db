package govern_test

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/test/kit/check"
)

// TestBefore_LogsItsVerdictOnFullDisk cuts off the transaction of a call at more and more bytes, until it fits. Each time, the log must have
// the answer that the agent got, and the next call must be whole. In the end, log and ledger must agree.
func TestBefore_LogsItsVerdictOnFullDisk(t *testing.T) {
	check.E2E(t)
	if !check.InOwnProcess(t) {
		return
	}

	node := startRegion(t)
	h := newManualHome(t, node.URL)
	runCall(t, h, shellCall(t, "first", "ls"))
	want := []string{"ls:allow:done"}
	check.NoError(t, node.Down()) // it writes to files too

	for room, verdict := int64(0), effect.Deny; verdict == effect.Deny; room += 750 { // less than a page of the store
		wal, err := os.Stat(h.Path(store.File + "-wal"))
		check.NoError(t, err)
		call := shellCall(t, store.NewID(), "go test")
		other := reopen(t, h)
		outboxLen(t, other) // while another process has the store open, no checkpoint makes room

		makeRoom := check.LimitFiles(t, wal.Size()+room)
		verdict = h.Before(t.Context(), call).Verdict
		makeRoom()

		if verdict == effect.Allow {
			check.NoError(t, h.After(t.Context(), call, govern.Result{}))
			want = append(want, "go test:allow:done")
		} else {
			want = append(want, "go test:deny:")
		}
		runCall(t, h, shellCall(t, store.NewID(), "ls"))
		want = append(want, "ls:allow:done")
		wantRecords(t, other, len(want), want...)
	}
	if denied := strings.Count(fmt.Sprint(want), "deny"); denied < 5 {
		t.Errorf("%d calls were denied, want at least 5 cut transactions", denied)
	}

	check.NoError(t, node.Up(t.Context()))
	flush(t, h)
	wantSameAsLog(t, h, readLedger(t, node), len(want), "")
}

// TestStatus_WorksOnFullDisk reads a home that no process has open, while nothing can be written.
func TestStatus_WorksOnFullDisk(t *testing.T) {
	check.E2E(t)
	if !check.InOwnProcess(t) {
		return
	}

	for calls := range 2 {
		h := newOfflineHome(t)
		for range calls {
			runCall(t, h, lsCall(t))
		}
		h.Store.Close()

		makeRoom := check.LimitFiles(t, 0)
		hook := reopen(t, h)
		verdict := hook.Before(t.Context(), shellCall(t, "t", "go test")).Verdict
		status, err := reopen(t, h).Status()
		makeRoom()

		if verdict != effect.Deny || err != nil || len(status.Unsent) != calls || status.Decisions["allow"] != calls {
			t.Errorf("a call gets %s, and the status is %+v (%v); want a denial, and %d allowed calls",
				verdict, status, err, calls)
		}
	}
}

func TestFault_FullOutboxStillLogsVerdict(t *testing.T) {
	h := newOfflineHome(t)
	fillOutbox(t, h, outbox.ItemsMax)
	wantVerdict(t, h, "a call that writes", shellCall(t, "t1", "make"), effect.Deny)
	wantVerdict(t, h, "a call that reads", shellCall(t, "t2", "ls"), effect.Allow)

	tamperWithStore(t, h, "DELETE FROM outbox")
	check.NoError(t, h.End(t.Context(), record.Session{Agent: "planner", ID: "s1"}))
	wantRecords(t, h, 2, "make:deny:", "ls:allow:unknown")
}

func TestGovernor_CommitsOneTransactionPerEvent(t *testing.T) {
	for point, want := range map[string][]int{"committed": {1, 2, 3}, "synced": {0, 1, 2}} {
		h := newOfflineHome(t)
		count := countPoints(h, point)
		call := shellCall(t, "t1", "make")

		h.Before(t.Context(), call)
		got := []int{*count}
		check.NoError(t, h.After(t.Context(), call, govern.Result{}))
		got = append(got, *count)
		h.Before(t.Context(), shellCall(t, "t2", deniedCommand))
		got = append(got, *count)

		if !slices.Equal(got, want) {
			t.Errorf("after a call, its result and a denial, the store has %s %v times, want %v", point, got, want)
		}
	}
}
