package fsm

import (
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/protocol/outcome"
)

// fillLongest sets every pointer, number and string in a value, so that a new field of an outcome counts without a
// change of the test. A string gets 16 bytes. Lists stay empty.
func fillLongest(v reflect.Value) {
	switch v.Kind() { //nolint:exhaustive // other kinds keep their zero value
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fillLongest(v.Elem())
	case reflect.Struct:
		for i := range v.NumField() {
			if v.Field(i).CanSet() {
				fillLongest(v.Field(i))
			}
		}
	case reflect.Int, reflect.Int64:
		v.SetInt(math.MinInt64)
	case reflect.Float64:
		v.SetFloat(-1.2345678901234567e-100)
	case reflect.String:
		v.SetString(strings.Repeat("x", 16))
	}
}

// largestOutcome has every part of a transition's outcome at once, each as long as it can be.
func largestOutcome(t *testing.T) outcome.Proof {
	t.Helper()
	var out outcome.Proof
	fillLongest(reflect.ValueOf(&out).Elem())
	out.Code = pci.RejectInternalError
	out.Verdict = outcome.Recorded

	ascii := func(size int) string { return strings.Repeat("x", size) }
	id := strings.Repeat("é", pci.AgentIDBytesMax/2) // an id has no control characters, so this has the longest escape
	rule := "region/" + ascii(constitution.NameBytesMax)
	out.Reason, out.Head, out.Record, out.Session = ascii(64), ascii(64), ascii(64), ascii(session.IDBytesMax)
	out.AuditRules = slices.Repeat([]string{rule}, 2*constitution.AuditRulesMax)
	out.Unlicensed.Owner = id
	out.Agent.Owner, out.Agent.Name = id, id
	out.Ruling.Conflict = rule
	out.Ruling.OtherRules = slices.Repeat([]string{rule}, outcome.OtherRulesMax)
	out.Ruling.Rule, out.Ruling.Approver, out.Ruling.ApprovedBy = rule, id, id
	out.Ruling.Above.Sum = strings.Repeat("\x01", effect.ArgumentBytesMax)

	var names []string
	for i := range effect.LabelsMax {
		names = append(names, fmt.Sprintf("%s%02d", ascii(effect.LabelBytesMax-2), i))
	}
	labels, err := effect.ParseLabels(names)
	if err != nil {
		t.Fatal(err)
	}
	out.Ruling.Effect = effect.Effect{Does: effect.Write, What: effect.Memory, Where: effect.InProject, Labels: labels}

	// The constitution's declaration of a tool adds one effect without labels. checkAnalysis makes room for the others.
	out.Added = []effect.Effect{{Does: effect.Delete, What: effect.Service, Where: effect.UnknownPlace}}
	return out
}

func TestEntry_HoldsLargestOutcome(t *testing.T) {
	// No rule applies to a trade, so only a transition has trials and scores, and only a trade ends licenses.
	trade := largestOutcome(t)
	trade.AuditRules, trade.Fate, trade.Ruling = nil, nil, nil
	trade.Market.Lapsed = slices.Repeat([]int64{math.MaxInt64}, 2*market.LicensesMax)
	trade.Market.Revoked = trade.Market.Lapsed

	for name, out := range map[string]outcome.Proof{"transition": largestOutcome(t), "trade": trade} {
		entry := entry.Entry{
			Kind: entry.KindProof, Region: strings.Repeat("r", entry.RegionNameBytesMax), Outcome: entry.Outcome{Proof: out},
			Index: math.MaxInt64, TimeMillis: math.MaxInt64, AheadMillis: math.MaxInt64,
		}

		text, err := entry.AppendChecked(nil)
		size := len(text) - len("null") + pci.EnvelopeBytesMax
		if out.Fate != nil {
			size += len(`"input_analysis":,`) + analysisHeadroomBytes
		}

		t.Logf("the entry of a %s has at most %d bytes", name, size)
		if err != nil || size > merkle.EntryBytesMax {
			t.Errorf("the entry of a %s has %d bytes (%v), want at most %d", name, size, err, merkle.EntryBytesMax)
		}
	}
}

func TestAppendEntry_RejectsUnparsableOutcome(t *testing.T) {
	large := largestOutcome(t).Ruling.Effect
	for name, out := range map[string]outcome.Proof{
		"a long text":     {Reason: strings.Repeat("x", 65)},
		"an unknown code": {Code: 105},
		"many texts":      {Details: outcome.Details{AuditRules: make([]string, 65)}},
		"a long item":     {Details: outcome.Details{AuditRules: []string{strings.Repeat("x", 73)}}},
		"many numbers":    {Details: outcome.Details{Market: &outcome.Trade{Lapsed: make([]int64, 129)}}},
		"many objects":    {Details: outcome.Details{Added: slices.Repeat([]effect.Effect{effect.UnknownTool()}, 34)}},
		"many bytes":      {Details: outcome.Details{Added: slices.Repeat([]effect.Effect{large}, 33)}},
	} {
		m, err := Open(store.NewMemory(), Config{Region: "a"})
		if err != nil {
			t.Fatal(err)
		}

		entry := m.nextEntry(entry.KindProof, 0, entry.Outcome{Proof: out})
		_, err = m.appendEntry(&entry, nil)
		refused := pci.CodeOf(err) == pci.RejectSchema || errors.Is(err, ledger.ErrEntryTooLarge)
		if !refused || m.Size() != 0 {
			t.Errorf("an outcome with %s gives %v and %d entries, want a refusal", name, err, m.Size())
		}
	}
}
