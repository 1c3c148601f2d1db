package leaderanalysis

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
)

// Results of [Engine.Replay]. Only [Confirmed] confirms the leader's analysis.
const (
	Confirmed   = "replayed locally; matches the leader's result"
	Private     = "not possible: the input is private, so the effects are self-reported by the sender"
	Unavailable = "not confirmed: an attachment is erased or unavailable, so this relies on the leader"
	Unreceived  = "NOT CONFIRMED: the leader did not use an available attachment, so it may have been dropped"
	OtherGuard  = "NOT CONFIRMED: the local result differs, but the leader reports a different guard version"
	OtherPolicy = "not confirmed: the leader used different rules from this federation document. Verify with the one " +
		"active at the time, which may be newer; `bizra ledger audit` also covers the region's own rules"
)

// ErrDiffers indicates an analysis that no honest leader would have recorded.
var ErrDiffers = errors.New("the leader's analysis does not match the call")

// Replay verifies the analysis recorded in a tool call's ledger entry. recorded is nil if the entry has no analysis,
// and texts holds the available attachments. The result is a phrase such as [Confirmed]. Errors wrap [ErrDiffers].
func (e *Engine) Replay(
	policy *constitution.Policy, data pci.Value, texts []attachment.Text, recorded *outcome.Analysis,
) (result string, err error) {
	signed := readStep(data, texts)
	switch {
	case recorded == nil && e.Applies(data, nil):
		return "", fmt.Errorf("%w: the entry has no analysis, although the input is not private", ErrDiffers)
	case recorded == nil && signed.isDisclosedCall():
		return Unreceived, nil
	case recorded == nil:
		return Private, nil
	case isSealed(signed.input):
		return "", fmt.Errorf("%w: the entry has an analysis of an input that was never sent", ErrDiffers)
	case !signed.isDisclosedCall():
		return Unavailable, nil
	}

	repeated := e.Analyze(policy, data, texts, nil)
	switch {
	case factsOf(repeated) == factsOf(recorded):
		return Confirmed, nil
	case repeated.Gap == outcome.GapPrivate:
		return Unavailable, nil
	case recorded.Guard != repeated.Guard:
		return OtherGuard, nil
	case recorded.Policy != repeated.Policy:
		return OtherPolicy, nil
	case recorded.Gap == outcome.GapPrivate && signed.hasInnerDigest():
		return Unreceived, nil
	}

	return "", fmt.Errorf("%w: the entry has %.600s, but the input yields %.600s",
		ErrDiffers, factsOf(recorded), factsOf(repeated))
}

// hasInnerDigest reports whether the input names further attachments.
func (s *step) hasInnerDigest() bool {
	text, _ := s.jsonOf(s.input)
	args, err := parse(text)
	return err == nil && len(attachment.DigestsIn(args)) > 0
}

// factsOf returns an analysis as JSON, without its versions.
func factsOf(found *outcome.Analysis) string {
	text, _ := json.Marshal(struct { // these types cannot fail
		*outcome.Analysis
		Guard  string `json:"guard,omitempty"`
		Policy string `json:"policy,omitempty"`
	}{Analysis: found})
	return string(text)
}
