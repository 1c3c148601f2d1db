package accounting_test

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
)

func TestTally_FollowsPeriodsAndKeys(t *testing.T) {
	c := fsmrig.NewCaller(t, func(d *federation.Document) {
		d.Constitution = fsmtest.Constitution("version: 2\nrules:\n" +
			"- {name: r, deny: {tool: Bash}, above: {sum: amount, each: customer, across: owner, limit: 500, per: minute}}")
	})
	var keys int64
	previous := fsmrig.CallID(0)
	leaderKeyProof := func() *pci.Envelope {
		leader := c.Fed.Operator("a", c.Now)
		leader.Key = c.Fed.LogKeys["a"]
		data := fsmrig.RegionData("key", fsmrig.RefundRequestData(keys), "previous", previous)
		return leader.Sign(action.RegionLimitKey, data, "", func(d *pci.Draft) {
			d.Nonce = fsmtest.Key(fmt.Sprint("leader ", c.Index)).Seed()
		})
	}
	startKey := func() int64 {
		index := c.SubmitExpect(pci.Success, leaderKeyProof()).Index
		previous = fmt.Sprintf("%x", fsmrig.RefundCallID(keys))
		keys++
		return index
	}
	key := startKey()
	tagged := func(customer int) *outcome.Analysis {
		analysis := fsmrig.AnalysisWithAmount(300)
		start, _ := effect.Minute.Bounds(c.Now)
		analysis.Tags = []outcome.Tag{{Key: key, Rule: "r", Start: start, Tag: fmt.Sprintf("%032x", customer)}}
		return analysis
	}

	// 300 customers pass, but the state never has more than those of one period.
	for range 10 {
		c.Now += fsmrig.Minute
		for customer := range 30 {
			c.MustAllow(tagged(customer))
		}
		if count := c.CountRecords([]byte("Stally/")); count != 30 {
			t.Fatalf("the state has %d tallies, want 30", count)
		}
	}
	c.CallExpect(fsmrig.ReasonRuleDenies, tagged(1))
	c.CallExpect(fsmrig.ReasonRuleDenies, fsmrig.AnalysisWithAmount(1))

	late := tagged(99)
	c.Now += fsmrig.Minute
	c.CallExpect(fsm.ReasonAnalysisStale, late)

	// The leader cannot restart the counters in a month. The next month needs a new key, which erases the old one.
	c.SubmitExpect(pci.RejectStateMismatch, leaderKeyProof())
	_, c.Now = effect.Month.Bounds(c.Now)
	c.CallExpect(fsm.ReasonAnalysisStale, tagged(1))
	startKey()
	c.CallExpect(fsm.ReasonAnalysisStale, tagged(1))
	erasures, err := c.Machine.Erasures(0)
	if err != nil || len(erasures) != 1 || erasures[0].Attachments[0] != fsmrig.RefundCallID(0) {
		t.Errorf("the erasures are %v, %v; want the first key", erasures, err)
	}
}
