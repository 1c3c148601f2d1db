package callreport_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/callreport"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// setRules gives the region a rule of its own, which holds the calls for one order.
func (s *reportRig) setRules(order string) {
	s.region.Now += 10 * time.Minute.Milliseconds() // a new sender repeats its nonces
	s.agent.NowMillis = s.region.Now

	text := fmt.Sprintf("rules: [{name: own, ask: {tool: ship}, when: args.order == %q}]", order)
	layer := check.Must(constitution.ParseLayer([]byte(text), effect.RegionLayer, nil))
	s.region.Accept(s.region.Fed.Operator("a", s.region.Now).Sign(action.RegionRules, map[string]any{
		"region":   "a",
		"layer":    check.Must(pci.Parse(layer.Canonical(), pci.Limits{})),
		"document": fmt.Sprintf("%x", s.region.Document().Digest()),
		"previous": s.region.View().RegionRules().ID(),
	}, ""))
}

func unconfirmedEntries(coverage *callreport.Coverage) (indexes []int64) {
	for _, doubt := range coverage.Unconfirmed {
		indexes = append(indexes, doubt.Entry)
	}
	return indexes
}

func TestReport_ConfirmsAnalysesUnderRulesOfTheirTime(t *testing.T) {
	s := newReportRig(t)
	for _, order := range []string{"A-1", "A-2"} {
		s.recordCall("before-"+order, order, nil)
		s.setRules(order)
		s.recordCall("after-"+order, order, nil)
	}

	calls, coverage := s.list(s.config(wire.CallQuery{}))
	check.Equal(t, len(calls), 4)
	check.Equal(t, coverage.Unconfirmed, nil)
}

func TestReport_RepeatsAnalysisOfEachListedCall(t *testing.T) {
	clearConditions := func(analysis *outcome.Analysis) { analysis.Cleared, analysis.Held = analysis.Held, nil }
	for name, forge := range map[string]func(*outcome.Analysis){
		"a cleared condition":  clearConditions,
		"an omitted condition": func(analysis *outcome.Analysis) { analysis.Held = nil },
		"another guard": func(analysis *outcome.Analysis) {
			clearConditions(analysis)
			analysis.Guard = "0"
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newReportRig(t)
			s.setRules("A-1")
			s.recordCall("honest", "A-2", nil)
			s.forge = forge
			s.recordCall("forged", "A-1", nil)
			forged := s.region.Machine.Size() - 1

			_, coverage := s.list(s.config(wire.CallQuery{Tool: "ship"}))
			check.Equal(t, unconfirmedEntries(coverage), []int64{forged})
			wantStatement(t, coverage, fmt.Sprintf("entry %d: analysis NOT CONFIRMED", forged))
		})
	}
}

func TestReport_DoesNotExcludeByUncheckedAnalysis(t *testing.T) {
	s := newReportRig(t)
	s.forge = func(analysis *outcome.Analysis) { analysis.Effects = nil }
	s.recordCall("forged", "DROP TABLE orders", nil)

	calls, coverage := s.list(s.config(wire.CallQuery{Effect: "delete"}))
	check.Equal(t, len(calls), 0)
	check.Equal(t, coverage.UnconfirmedCount, 1)

	_, coverage = s.list(s.config(wire.CallQuery{Verdict: "denied"}))
	check.Equal(t, coverage.UnconfirmedCount, 0)

	s.attachments = nil
	_, coverage = s.list(s.config(wire.CallQuery{Effect: "delete"}))
	check.Equal(t, coverage.Unsearched.Unavailable, 1)
}

func TestReport_SaysWhichRulesItLacksAfterPruning(t *testing.T) {
	region := testregion.NewShortHistory(t, "a")
	s := &reportRig{t: t, region: region, agent: region.Enroll("bot", "shop")}
	s.setRules("A-1")
	for _, sessions := range []int{256, 1, 1, 1, 1} {
		region.CertifyNextDay(sessions)
	}
	check.NoError(t, region.Machine.Prune(t.Context(), region.Machine.Size()))

	s.agent.NowMillis = region.Now
	s.recordCall("honest", "B-1", nil)
	_, coverage := s.list(s.config(wire.CallQuery{Tool: "ship"}))
	check.Equal(t, coverage.PartlyChecked, 0)

	s.setRules("A-2")
	_, coverage = s.list(s.config(wire.CallQuery{Tool: "ship"}))
	check.Equal(t, coverage.UnconfirmedCount, 0)
	wantStatement(t, coverage, "NOT FULLY CHECKED: the analysis of 1 call")
}
