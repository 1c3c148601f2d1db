package verify

import (
	"cmp"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/outcome"
)

// ErrRefused indicates a valid bundle that does not permit the expected call.
var ErrRefused = errors.New("the bundle does not permit this call")

// keyBytes is the size of an idempotency key, which has twice as many hexadecimal digits.
const keyBytes = 32

// Expected is the call that a tool is about to run. Take no field from the bundle.
type Expected struct {
	Region    string        // a region of the trusted federation
	Agent     string        // the name of the agent's invitation, or the agent_id of one that has none
	Tool      string        // exactly as the agent names it
	Arguments []byte        // JSON of all arguments that the tool will act on
	MaxAge    time.Duration // since the region recorded the call

	// AllowUnattested accepts a bundle that no other region has cosigned. The region's owner can forge such a bundle.
	AllowUnattested bool
}

// RequireProof checks offline that a bundle permits a call, and returns the call's idempotency key. A bundle can be
// presented again, so the tool must store the key atomically with its effect, and act only once for each key.
//
// The error matches [certificate.ErrInvalid] or [ErrRefused], and says why the tool must not run.
func (t *Trust) RequireProof(bundle []byte, want Expected) (key string, err error) {
	report, err := t.Verify(bundle)
	if err != nil {
		return "", err
	}

	err = checkDecision(report, &want)
	if err == nil {
		err = checkCall(report, &want)
	}
	if err != nil {
		return "", fmt.Errorf("%w: %w", ErrRefused, err)
	}

	if !pci.DecodeHex(make([]byte, keyBytes), report.Call.Key) {
		return "", fmt.Errorf("%w: the bundle has no idempotency key: give the call a conversation, "+
			"and declare its tool as paying or idempotent", ErrRefused)
	}
	return report.Call.Key, nil
}

// checkDecision returns an error unless the entry is a recent, attested call that the region allowed without relying on
// the agent's word for its arguments or its approval.
func checkDecision(report *certificate.BundleReport, want *Expected) error {
	recorded := report.Entry
	age := time.Since(time.UnixMilli(recorded.ClockMillis()))
	isChecked := recorded.Analysis != nil &&
		slices.Contains([]outcome.Gap{"", outcome.GapDirectories, outcome.GapDisk}, recorded.Analysis.Gap)
	approval := cmp.Or(recorded.Outcome.Ruling, &outcome.RuleDecision{}).Approval
	switch {
	case report.Call == nil:
		return errors.New("the entry is not a tool call")
	case report.Call.Verdict != outcome.Allowed:
		return fmt.Errorf("the call was %s, not allowed", report.Call.Verdict)
	case !report.Attested() && !want.AllowUnattested:
		return errors.New("no other region has attested the call, because the federation has only one: " +
			"to trust that region's owner, set AllowUnattested")
	case !isChecked:
		return errors.New("the region did not check the arguments: add the tool to `disclose` in the constitution")
	case !slices.Contains([]string{"", outcome.ApprovalSigned, outcome.ApprovalStanding}, approval):
		return fmt.Errorf("the call's approval is %q, not a signature, so anybody with the agent's key may claim it",
			approval)
	case age > want.MaxAge:
		return fmt.Errorf("the call is %v old, and the maximum age is %v", age.Round(time.Second), want.MaxAge)
	case age.Abs() > want.MaxAge:
		// The limit applies in both directions. Otherwise a call dated in the future would stay valid for longer.
		return fmt.Errorf("the call is dated %v in the future, which exceeds the maximum age of %v: "+
			"check this machine's clock", age.Abs().Round(time.Second), want.MaxAge)
	}
	return nil
}

// checkCall returns an error unless the call has the expected region, agent, tool and arguments.
func checkCall(report *certificate.BundleReport, want *Expected) error {
	recorded := report.Entry
	agent := cmp.Or(recorded.Outcome.Agent, &outcome.AgentStatus{}).Name
	switch {
	case recorded.Region != want.Region:
		return fmt.Errorf("the call is from region %q, not %q", recorded.Region, want.Region)
	case agent == "":
		return errors.New("the agent registered itself, so its name proves nothing: use `bizra invite agent`")
	case agent != want.Agent:
		return fmt.Errorf("the call is from agent %q, not %q", agent, want.Agent)
	case report.Call.Tool != want.Tool:
		return fmt.Errorf("the call is of tool %q, not %q", report.Call.Tool, want.Tool)
	case report.Call.Arguments == "":
		return errors.New("the bundle does not include the arguments")
	}

	limits := pci.Limits{BytesMax: certificate.BundleBytesMax}
	signed, signedErr := pci.Parse([]byte(report.Call.Arguments), limits)
	expected, expectedErr := pci.Parse(want.Arguments, limits)
	if err := cmp.Or(signedErr, expectedErr); err != nil {
		return fmt.Errorf("the arguments cannot be compared: %w", err)
	}
	if !isEqualJSON(signed, expected) {
		return errors.New("the call has different arguments")
	}
	return nil
}

// isEqualJSON reports whether two JSON values are equal. Numbers are compared by their exact value, because programs
// also write 90 as 90.0.
func isEqualJSON(a, b pci.Value) bool {
	switch {
	case a.Kind() != b.Kind():
		return false
	case a.Kind() == pci.ObjectKind:
		return slices.EqualFunc(a.Fields(), b.Fields(), func(x, y pci.Field) bool {
			return x.Name == y.Name && isEqualJSON(x.Value, y.Value)
		})
	case a.Kind() == pci.ArrayKind:
		return slices.EqualFunc(a.Elems(), b.Elems(), isEqualJSON)
	case a.Kind() == pci.NumberKind:
		x, isValidX := new(big.Rat).SetString(a.Canonical())
		y, isValidY := new(big.Rat).SetString(b.Canonical())
		return isValidX && isValidY && x.Cmp(y) == 0
	default:
		return a.Canonical() == b.Canonical()
	}
}
