package leaderanalysis

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
)

// Results of [Engine.Replay]. Only [Confirmed] confirms the leader's analysis.
const (
	Confirmed     = "replayed locally; matches the leader's result"
	Private       = "not possible: the input is private, so the effects are self-reported by the sender"
	Unavailable   = "not checked: the arguments are not included, so this relies on the leader"
	OtherRules    = "replayed locally; matches, but the leader also applied rules that this federation document lacks"
	NoDirectories = "NOT CONFIRMED: the local result differs, but the call's directories are not included"
	OtherGuard    = "NOT CONFIRMED: the local result differs, but the leader reports a different guard version"
	OtherPolicy   = "NOT CONFIRMED: the local result differs, but the leader used different rules from this " +
		"federation document. Verify with the one active at the time (federation-N.json in a node's data directory); " +
		"`bizra ledger audit` also covers the region's own rules"
)

// ErrDiffers indicates an analysis that no honest leader would have recorded.
var ErrDiffers = errors.New("the leader's analysis does not match the call")

// IsDifferent reports whether a result of [Engine.Replay] says that the input yields another analysis.
func IsDifferent(result string) bool { return strings.HasPrefix(result, "NOT CONFIRMED") }

// Replay verifies the analysis recorded in a tool call's ledger entry. recorded is nil if the entry has no analysis,
// and attachments holds those that are available. The result is a phrase such as [Confirmed]. Errors wrap [ErrDiffers].
func (e *Engine) Replay(
	policy *constitution.Policy, data pci.Value, attachments []attachment.Attachment, signedMicros int64,
	recorded *outcome.Analysis,
) (result string, err error) {
	signed := readStep(data, attachments)
	switch {
	case attachment.IsPrivate(signed.input) && recorded == nil:
		return Private, nil
	case attachment.IsPrivate(signed.input):
		return "", fmt.Errorf("%w: the entry has an analysis of an input that was never sent", ErrDiffers)
	case recorded == nil:
		return "", fmt.Errorf("%w: the entry has no analysis, although the input is not private", ErrDiffers)
	}

	if !signed.isDisclosedCall() {
		return Unavailable, nil
	}
	if attached := attachment.Find(attachments, signed.input); attached != nil &&
		attachment.HidesArguments(attached.Text) {
		return "", fmt.Errorf("%w: the leader accepted an input that contains a digest", ErrDiffers)
	}

	_, hasDirectories := signed.jsonOf(signed.dirs)
	repeated := e.Analyze(policy, data, attachments, signedMicros, nil)
	if !countsStrings(recorded.Guard) {
		invalidateStringAmounts(repeated, signed)
	}

	isOtherPolicy := recorded.Policy != repeated.Policy
	switch {
	case reflect.DeepEqual(repeated, recorded), factsOf(repeated) == factsOf(recorded): // the first is faster
		if !isOtherPolicy {
			if err := e.replayed.check(recorded.Tags, repeated.Values); err != nil {
				return "", err
			}
		}
		return Confirmed, nil
	case isOtherPolicy && factsOf(repeated) == factsOf(commonPart(recorded, repeated)):
		return OtherRules, nil // a region's own rules can only add conditions and amounts
	case !hasDirectories:
		return NoDirectories, nil
	case recorded.Guard != repeated.Guard:
		return OtherGuard, nil
	case isOtherPolicy:
		return OtherPolicy, nil
	}

	return "", fmt.Errorf("%w: the entry has %.600s, but the input yields %.600s",
		ErrDiffers, factsOf(recorded), factsOf(repeated))
}

// countsStrings reports whether a guard version reads an amount in a string.
func countsStrings(version string) bool {
	return !strings.HasPrefix(version, "1-") && !strings.HasPrefix(version, "2-")
}

// invalidateStringAmounts turns an analysis into that of a guard for which a string is no amount. A leader gains
// nothing by naming such a version, because an invalid amount exceeds every limit.
func invalidateStringAmounts(analysis *outcome.Analysis, signed *step) {
	text, _ := signed.jsonOf(signed.input)
	args, _ := parse(text) // the amounts of an unreadable input are invalid already
	for i, amount := range analysis.Amounts {
		if args.Kind() == pci.StringKind || args.At(amount.Argument).Kind() == pci.StringKind {
			analysis.Amounts[i].Millionths = outcome.InvalidAmount
		}
	}
}

// commonPart returns an analysis without the conditions and amounts that another one lacks. The rules choose which of
// them are evaluated, but not their results, because the ID of a condition covers its text.
func commonPart(one, other *outcome.Analysis) *outcome.Analysis {
	lacksCondition := func(id string) bool {
		return !slices.Contains(other.Cleared, id) && !slices.Contains(other.Held, id)
	}
	lacksAmount := func(amount outcome.Amount) bool {
		return !slices.ContainsFunc(other.Amounts, func(a outcome.Amount) bool { return a.Argument == amount.Argument })
	}

	common := *one
	common.Cleared = slices.DeleteFunc(slices.Clone(one.Cleared), lacksCondition)
	common.Held = slices.DeleteFunc(slices.Clone(one.Held), lacksCondition)
	common.Amounts = slices.DeleteFunc(slices.Clone(one.Amounts), lacksAmount)
	return &common
}

// factsOf returns an analysis as JSON, without its versions, and without the tags, which need a secret.
func factsOf(found *outcome.Analysis) string {
	text, _ := json.Marshal(struct { // these types cannot fail
		*outcome.Analysis
		Guard  string `json:"guard,omitempty"`
		Policy string `json:"policy,omitempty"`
		Tags   string `json:"tags,omitempty"`
	}{Analysis: found})
	return string(text)
}
