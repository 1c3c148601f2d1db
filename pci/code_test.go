package pci

import (
	"errors"
	"strings"
	"testing"
)

func TestCode_NamesAndExplanations(t *testing.T) {
	numbers := map[Code]string{
		0: "SUCCESS", 1: "REJECT_SCHEMA", 2: "REJECT_SIGNATURE", 3: "REJECT_NONCE_REPLAY", 4: "REJECT_TIMESTAMP_STALE",
		5: "REJECT_TIMESTAMP_FUTURE",
		6: "REJECT_IHSAN_BELOW_MIN", 7: "REJECT_SNR_BELOW_MIN", 8: "REJECT_BUDGET_EXCEEDED",
		9: "REJECT_POLICY_MISMATCH", 10: "REJECT_STATE_MISMATCH",
		11: "REJECT_ROLE_VIOLATION", 12: "REJECT_QUORUM_FAILED", 13: "REJECT_FATE_VIOLATION",
		14: "REJECT_INVARIANT_FAILED", 15: "REJECT_RATE_LIMITED",
		99: "REJECT_INTERNAL_ERROR", 100: "REJECT_ADL_GINI_EXCEEDED", 101: "REJECT_ADL_CONSERVATION",
		102: "REJECT_ADL_NEGATIVE_HOLDING",
		103: "REJECT_ADL_INVALID_TX", 104: "REJECT_ADL_DUST_AMOUNT",
	}
	if len(Codes()) != len(numbers) {
		t.Errorf("%d codes, want %d", len(Codes()), len(numbers))
	}

	for c := range Code(300) {
		name, known := numbers[c]
		if !known {
			if !strings.HasPrefix(c.String(), "CODE_") || c.Explain() == "" {
				t.Errorf("unknown code %d is %s: %s", c, c, c.Explain())
			}
			continue
		}

		if c.String() != name {
			t.Errorf("code %d is %s, want %s", c, c, name)
		}
		if s := c.Explain(); !strings.HasSuffix(s, ".") || len(s) < 20 {
			t.Errorf("code %d: sentence %q", c, s)
		}
	}
}

func TestCode_HTTPStatus(t *testing.T) {
	special := map[Code]int{
		Success:               200,
		RejectSchema:          400,
		RejectSignature:       400,
		RejectTimestampStale:  400,
		RejectTimestampFuture: 400,
		RejectRoleViolation:   403,
		RejectStateMismatch:   409,
		RejectNonceReplay:     409,
		RejectRateLimited:     429,
		RejectInternalError:   500,
	}
	for _, c := range Codes() {
		want, ok := special[c]
		if !ok {
			want = 422
		}
		if c.HTTPStatus() != want {
			t.Errorf("%v: status %d, want %d", c, c.HTTPStatus(), want)
		}
	}
}

func TestReject(t *testing.T) {
	r := Rejectf(RejectSchema, "field %d", 7)
	if r.Error() != "REJECT_SCHEMA: field 7" || (&Reject{Code: RejectRateLimited}).Error() != "REJECT_RATE_LIMITED" {
		t.Errorf("Error() = %q, want the code, and the detail if there is one", r)
	}
	if CodeOf(errors.Join(errors.New("deciding"), r)) != RejectSchema || CodeOf(errors.New("disk")) != RejectInternalError || CodeOf(nil) != Success {
		t.Error("wrong code of an error")
	}
	if s := quoteTruncated(strings.Repeat("é\n", 100)); len(s) > 250 || strings.ContainsAny(s, "\né") {
		t.Errorf("quoted as %s", s)
	}
}
