package constitution

import (
	"encoding/hex"
	"slices"

	"github.com/zeebo/blake3"

	"github.com/bizra/bizra/governance/effect"
)

// policyIDBytes is the number of digest bytes in a [Policy.ID].
const policyIDBytes = 8

// Policy is what a region applies to a tool call: the constitution together with the region's own layer.
// It must not be modified.
type Policy struct {
	// ID is a 16-digit hexadecimal identifier, used to check whether an analysis was performed under this policy.
	ID       string
	Rules    []effect.Rule // federation rules followed by region rules
	Labels   map[string][]string
	Tools    effect.Declarations
	Disclose []effect.Match
	FateMin  float64
}

// Policy returns the policy that a region applies to tool calls: the constitution plus layer, the region's own labels
// and rules, which may be nil. The policy's ID is a digest of both.
func (c *Constitution) Policy(layer *Layer) *Policy {
	policy := &Policy{
		Rules:    c.Rules,
		Labels:   c.Labels,
		Tools:    c.Tools,
		Disclose: c.Disclose,
		FateMin:  c.Thresholds.FateMin,
	}

	digest := c.Digest()

	// An empty layer is the same as none, and must not change the ID.
	if layer != nil && len(layer.Rules)+len(layer.Labels) > 0 {
		stacked := Stack(c.Layer(), layer)
		policy.Rules = stacked.Rules
		policy.Labels = stacked.Labels
		digest = blake3.Sum256(slices.Concat(digest[:], layer.Canonical()))
	}

	policy.ID = hex.EncodeToString(digest[:policyIDBytes])
	return policy
}
