package accounting_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/accounting"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
)

func newSerialSender(t *testing.T) *fsmrig.SerialSender {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.Lenient))
	return &fsmrig.SerialSender{Rig: r, Agent: r.RegisterAgent("alice")}
}

func gapsOf(sender *fsmrig.SerialSender, machine string) []outcome.RecordGap {
	sender.T.Helper()
	all, err := sender.View().Accounting().Numberings("alice", fsm.PageMax)
	at := slices.IndexFunc(all, func(m outcome.Numbering) bool { return m.Machine == machine })
	if err != nil || at < 0 {
		sender.T.Fatalf("the machines are %+v (%v), want %s among them", all, err, machine)
	}
	return all[at].Gaps
}

func TestNumbering_GapsMatchMissingNumbers(t *testing.T) {
	sender := newSerialSender(t)
	rapid.Check(t, func(t *rapid.T) {
		sender.Now += accounting.GapReportedMillis + 1 // so that earlier machines can make room
		machine := fmt.Sprint("m", sender.Sessions)
		sent := rapid.SliceOfN(rapid.Int64Range(1, 12), 1, 12).Draw(t, "numbers")
		for _, number := range sent {
			sender.Send(pci.Success, machine, "a", number)
		}

		var got, want []int64
		for number := int64(1); number < slices.Max(sent); number++ {
			if !slices.Contains(sent, number) {
				want = append(want, number)
			}
		}
		for _, gap := range gapsOf(sender, machine) {
			for number := gap.First; number <= gap.Last; number++ {
				got = append(got, number)
			}
		}
		if !slices.Equal(got, want) {
			t.Fatalf("after the numbers %v, the gaps have %v, want %v", sent, got, want)
		}
	})
}

func TestNumbering_ReportsGapAfterGracePeriodForOneDay(t *testing.T) {
	sender := newSerialSender(t)
	reported := func(after int64) int {
		machines, err := sender.View().Accounting().ReportedGaps(outcome.Time(sender.Now+after), 10)
		if err != nil {
			t.Fatal(err)
		}
		return len(machines)
	}

	sender.Send(pci.Success, "workstation", "a", 2)
	sender.Send(pci.Success, "server", "a", 1)
	for after, want := range map[int64]int{
		accounting.GapGraceMillis - 1:    0,
		accounting.GapGraceMillis:        1,
		accounting.GapReportedMillis:     1,
		accounting.GapReportedMillis + 1: 0,
	} {
		if got := reported(after); got != want {
			t.Errorf("%d ms after a gap, %d machines are reported, want %d", after, got, want)
		}
	}

	sender.Send(pci.RejectBudgetExceeded, "workstation", "a", 1, "tier", "nano")
	if got := reported(accounting.GapGraceMillis); got != 0 {
		t.Errorf("after a refused step with the missing number, %d machines are reported, want 0", got)
	}
}

func TestNumbering_NewSeriesIsGap(t *testing.T) {
	sender := newSerialSender(t)
	sender.Send(pci.Success, "workstation", "old", 2)
	sender.Send(pci.Success, "workstation", "new", 1)
	sender.Send(pci.Success, "workstation", "old", 1) // it was still in the outbox
	sender.Send(pci.Success, "workstation", "new", 2)

	want := []outcome.RecordGap{{Series: "old", First: 3, Since: outcome.Time(sender.Now)}}
	if got := gapsOf(sender, "workstation"); !slices.Equal(got, want) {
		t.Errorf("the gaps are %+v, want %+v", got, want)
	}
}

func TestNumbering_HasBoundedSize(t *testing.T) {
	sender := newSerialSender(t)
	sender.Send(pci.RejectSchema, "workstation", "a", 0)
	sender.Send(pci.RejectSchema, "workstation", "a", 1<<52+1)
	sender.Send(pci.RejectSchema, "workstation", "", 1)
	sender.Send(pci.RejectSchema, strings.Repeat("m", 17), "a", 1)
	sender.Send(pci.Success, strings.Repeat("m", 16), "a", 1<<52)

	for i := range int64(accounting.GapsMax + 1) {
		sender.Send(pci.Success, "workstation", "a", 2*i+2)
	}
	if gaps := gapsOf(sender, "workstation"); len(gaps) != accounting.GapsMax || gaps[0].First != 1 {
		t.Errorf("after too many gaps, there are %d from %d on, want %d from 1 on",
			len(gaps), gaps[0].First, accounting.GapsMax)
	}

	sender.Now += accounting.GapReportedMillis + 1
	sender.Send(pci.Success, "workstation", "a", 1000)
	if gaps := gapsOf(sender, "workstation"); len(gaps) != accounting.GapsMax || gaps[len(gaps)-1].Last != 999 {
		t.Errorf("a day later, the gaps are %+v, want that the new one replaces the oldest", gaps)
	}
}

func TestNumbering_LimitsMachinesPerAgent(t *testing.T) {
	sender := newSerialSender(t)
	wantMachines := func(when, has, lacks string) {
		t.Helper()
		all, err := sender.View().Accounting().Numberings("alice", fsm.PageMax)
		knows := func(id string) bool {
			return slices.ContainsFunc(all, func(m outcome.Numbering) bool { return m.Machine == id })
		}
		if err != nil || len(all) != accounting.MachinesMax || !knows(has) || knows(lacks) {
			t.Errorf("%s, the machines are %+v (%v), want %d with %s and without %s", when, all, err, accounting.MachinesMax, has, lacks)
		}
	}

	sender.Send(pci.Success, "with-gap", "a", 2)
	for i := 1; i < accounting.MachinesMax; i++ {
		sender.Now++
		sender.Send(pci.Success, fmt.Sprint("m", i), "a", 1)
	}
	sender.Send(pci.Success, "new", "a", 1)
	wantMachines("while the oldest machine's gap is reported", "with-gap", "new")

	sender.Now += accounting.GapReportedMillis
	sender.Send(pci.Success, "new", "a", 2)
	wantMachines("a day later", "new", "with-gap")
	if gaps := gapsOf(sender, "new"); len(gaps) != 1 || sender.CountRecords([]byte("Sgap/")) != 1 {
		t.Errorf("the new machine has the gaps %+v, want only its first record, which was not noted", gaps)
	}

	sender.Send(pci.Success, "newer", "a", 1)
	wantMachines("after another one", "newer", "m1")
	sender.MustPassFsck()
}
