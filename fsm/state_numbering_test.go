package fsm_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/accounting"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
)

// numberer sends the numbered records of one agent, each in a session of its own.
type numberer struct {
	*rig
	agent    *fsmtest.Sender
	sessions int
}

func newNumberer(t *testing.T) *numberer {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.Lenient))
	return &numberer{rig: r, agent: r.registered("alice")}
}

func (n *numberer) send(want pci.Code, machine, series string, number int64, more ...any) {
	n.t.Helper()
	n.sessions++
	session := fmt.Sprint("s", n.sessions)
	n.agent.NowMillis = n.now

	head := n.want(pci.Success, n.agent.Sign("session.open", open(session), "")).Head
	more = append(more, "serial", map[string]any{"machine": machine, "series": series, "number": number})
	n.want(want, n.agent.Sign("session.transition", to(session, "active", more...), head))
}

func (n *numberer) gaps(machine string) []outcome.RecordGap {
	n.t.Helper()
	all, err := n.view().Accounting().Numberings("alice", fsm.PageMax)
	at := slices.IndexFunc(all, func(m outcome.Numbering) bool { return m.Machine == machine })
	if err != nil || at < 0 {
		n.t.Fatalf("the machines are %+v (%v), want %s among them", all, err, machine)
	}
	return all[at].Gaps
}

func TestGapsAreExactlyTheMissingNumbers(t *testing.T) {
	n := newNumberer(t)
	rapid.Check(t, func(t *rapid.T) {
		n.now += accounting.GapReportedMillis + 1 // so that earlier machines can make room
		machine := fmt.Sprint("m", n.sessions)
		sent := rapid.SliceOfN(rapid.Int64Range(1, 12), 1, 12).Draw(t, "numbers")
		for _, number := range sent {
			n.send(pci.Success, machine, "a", number)
		}

		var got, want []int64
		for number := int64(1); number < slices.Max(sent); number++ {
			if !slices.Contains(sent, number) {
				want = append(want, number)
			}
		}
		for _, gap := range n.gaps(machine) {
			for number := gap.First; number <= gap.Last; number++ {
				got = append(got, number)
			}
		}
		if !slices.Equal(got, want) {
			t.Fatalf("after the numbers %v, the gaps have %v, want %v", sent, got, want)
		}
	})
}

func TestAGapIsReportedAfterItsGraceAndForADay(t *testing.T) {
	n := newNumberer(t)
	reported := func(after int64) int {
		machines, err := n.view().Accounting().ReportedGaps(outcome.Time(n.now+after), 10)
		if err != nil {
			t.Fatal(err)
		}
		return len(machines)
	}

	n.send(pci.Success, "workstation", "a", 2)
	n.send(pci.Success, "server", "a", 1)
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

	n.send(pci.RejectBudgetExceeded, "workstation", "a", 1, "tier", "nano")
	if got := reported(accounting.GapGraceMillis); got != 0 {
		t.Errorf("after a refused step with the missing number, %d machines are reported, want 0", got)
	}
}

func TestCountingAnewIsAGap(t *testing.T) {
	n := newNumberer(t)
	n.send(pci.Success, "workstation", "old", 2)
	n.send(pci.Success, "workstation", "new", 1)
	n.send(pci.Success, "workstation", "old", 1) // it was still in the outbox
	n.send(pci.Success, "workstation", "new", 2)

	want := []outcome.RecordGap{{Series: "old", First: 3, Since: outcome.Time(n.now)}}
	if got := n.gaps("workstation"); !slices.Equal(got, want) {
		t.Errorf("the gaps are %+v, want %+v", got, want)
	}
}

func TestNumberingHasLimitedSize(t *testing.T) {
	n := newNumberer(t)
	n.send(pci.RejectSchema, "workstation", "a", 0)
	n.send(pci.RejectSchema, "workstation", "a", 1<<52+1)
	n.send(pci.RejectSchema, "workstation", "", 1)
	n.send(pci.RejectSchema, strings.Repeat("m", 17), "a", 1)
	n.send(pci.Success, strings.Repeat("m", 16), "a", 1<<52)

	for i := range int64(accounting.GapsMax + 1) {
		n.send(pci.Success, "workstation", "a", 2*i+2)
	}
	if gaps := n.gaps("workstation"); len(gaps) != accounting.GapsMax || gaps[0].First != 1 {
		t.Errorf("after too many gaps, there are %d from %d on, want %d from 1 on",
			len(gaps), gaps[0].First, accounting.GapsMax)
	}

	n.now += accounting.GapReportedMillis + 1
	n.send(pci.Success, "workstation", "a", 1000)
	if gaps := n.gaps("workstation"); len(gaps) != accounting.GapsMax || gaps[len(gaps)-1].Last != 999 {
		t.Errorf("a day later, the gaps are %+v, want that the new one replaces the oldest", gaps)
	}
}

func TestAnAgentHasALimitedNumberOfMachines(t *testing.T) {
	n := newNumberer(t)
	wantMachines := func(when, has, lacks string) {
		t.Helper()
		all, err := n.view().Accounting().Numberings("alice", fsm.PageMax)
		knows := func(id string) bool {
			return slices.ContainsFunc(all, func(m outcome.Numbering) bool { return m.Machine == id })
		}
		if err != nil || len(all) != accounting.MachinesMax || !knows(has) || knows(lacks) {
			t.Errorf("%s, the machines are %+v (%v), want %d with %s and without %s", when, all, err, accounting.MachinesMax, has, lacks)
		}
	}

	n.send(pci.Success, "with-gap", "a", 2)
	for i := 1; i < accounting.MachinesMax; i++ {
		n.now++
		n.send(pci.Success, fmt.Sprint("m", i), "a", 1)
	}
	n.send(pci.Success, "new", "a", 1)
	wantMachines("while the oldest machine's gap is reported", "with-gap", "new")

	n.now += accounting.GapReportedMillis
	n.send(pci.Success, "new", "a", 2)
	wantMachines("a day later", "new", "with-gap")
	if gaps := n.gaps("new"); len(gaps) != 1 || n.count([]byte("Sgap/")) != 1 {
		t.Errorf("the new machine has the gaps %+v, want only its first record, which was not noted", gaps)
	}

	n.send(pci.Success, "newer", "a", 1)
	wantMachines("after another one", "newer", "m1")
	n.checked()
}
