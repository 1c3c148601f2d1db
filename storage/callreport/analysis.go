package callreport

import (
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// The list repeats the leader's analysis of every call that it may show, with the input that it shows. The replay is
// not enough: it may have begun at a snapshot or in an earlier audit, and the source may have withheld the input.

// rulesPruned is the result for an analysis that matches under the federation's rules, if the source no longer has the
// region's own rules of that time.
const rulesPruned = "the region's own rules are pruned"

// analysisChecker repeats the analyses of calls, in the order of the ledger.
type analysisChecker struct {
	engine *leaderanalysis.Engine
	// layer has the region's own rules as the last entry has set them. Before the first such entry, it has the latest
	// ones, which are right for a pruned ledger in which they have not changed.
	layer  *constitution.Layer
	policy *constitution.Policy // of the last call; nil before the first
}

func newAnalysisChecker(latest *entry.RegionRules) *analysisChecker {
	checker := &analysisChecker{engine: leaderanalysis.NewEngine()}
	if latest != nil {
		checker.layer = latest.Layer
	}
	return checker
}

// follow must see every entry.
func (c *analysisChecker) follow(recorded *entry.Entry) error {
	if !recorded.Accepted(action.RegionRules) {
		return nil
	}

	rules, err := entry.RegionRulesIn(recorded.Envelope, recorded.Region)
	if err == nil {
		c.layer = rules.Layer
	}
	return err
}

// findDoubt returns why the leader's analysis of a call is not confirmed. It returns "" if it is, or if the input is
// not available.
func (c *analysisChecker) findDoubt(
	recorded *entry.Entry, document *federation.Document, attached []attachment.Attachment,
) string {
	hasPolicy := c.selectPolicy(recorded, document)
	proof := recorded.Envelope
	result, err := c.engine.Replay(c.policy, proof.Payload.Data, attached, proof.TimestampMicros(), recorded.Analysis)

	switch {
	case err != nil:
		return "NOT CONFIRMED: " + err.Error()
	case result == leaderanalysis.Private, result == leaderanalysis.Unavailable:
		return ""
	case !hasPolicy && !leaderanalysis.IsDifferent(result):
		return rulesPruned
	case result == leaderanalysis.Confirmed:
		return ""
	default:
		return result
	}
}

// selectPolicy sets c.policy, and reports whether it is the one that the call's analysis names.
func (c *analysisChecker) selectPolicy(recorded *entry.Entry, document *federation.Document) bool {
	isNamed := func() bool { return recorded.Analysis == nil || recorded.Analysis.Policy == c.policy.ID }
	if c.policy != nil && isNamed() {
		return true
	}

	for _, layer := range []*constitution.Layer{c.layer, nil} {
		c.policy = document.Constitution.Policy(layer)
		if isNamed() {
			return true
		}
	}
	return false
}
