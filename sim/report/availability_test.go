package report

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func TestAvailability_CountsOnlyTimelyResponses(t *testing.T) {
	for name, c := range map[string]struct {
		receipt, certificate time.Duration
		served, attested     int
	}{
		"at the limits":    {receiptTimeout, CertificateTimeout, 2, 2},
		"late receipt":     {receiptTimeout + 1, CertificateTimeout, 0, 2},
		"late certificate": {time.Second, CertificateTimeout + 1, 2, 0},
		"no certificate":   {time.Second, 0, 2, 0},
	} {
		var a Availability
		a.Count([]Request{{Proofs: 2, Response: c.receipt, Certificate: c.certificate}})
		if a.Served != c.served {
			t.Errorf("%s: %d proofs count as served, want %d", name, a.Served, c.served)
		}
		if a.Attested != c.attested {
			t.Errorf("%s: %d proofs count as attested, want %d", name, a.Attested, c.attested)
		}
	}
}

func TestTruncateRequests_IgnoresWhatHappenedLater(t *testing.T) {
	const s = time.Second
	const end = 40 * s

	for name, c := range map[string]struct {
		request Request
		want    string
	}{
		"attested":                  {Request{Sent: 35 * s, Response: 36 * s, Certificate: 37 * s}, "unchanged"},
		"attested late":             {Request{Sent: s, Response: 2 * s, Certificate: 37 * s}, "unchanged"},
		"failed":                    {Request{Sent: 35 * s, Response: 36 * s, Failed: true}, "unchanged"},
		"attested after the end":    {Request{Sent: 35 * s, Response: 36 * s, Certificate: 50 * s}, "left out"},
		"failed at the end":         {Request{Sent: 39 * s, Response: end, Failed: true}, "left out"},
		"failed after the end":      {Request{Sent: 36 * s, Response: 46 * s, Failed: true}, "left out"},
		"certificate not yet due":   {Request{Sent: 35 * s, Response: 36 * s}, "left out"},
		"sent after the end":        {Request{Sent: 45 * s, Response: 46 * s, Certificate: 47 * s}, "left out"},
		"receipt overdue":           {Request{Sent: 31 * s, Response: 41 * s, Failed: true}, "fails at the end"},
		"receipt late":              {Request{Sent: 31 * s, Response: 38 * s}, "fails at the end"},
		"certificate overdue":       {Request{Sent: 5 * s, Response: 6 * s}, "fails at the end"},
		"overdue, and served later": {Request{Sent: 5 * s, Response: 6 * s, Certificate: 400 * s}, "fails at the end"},
	} {
		want := map[string][]Request{
			"unchanged":        {c.request},
			"left out":         nil,
			"fails at the end": {{Sent: c.request.Sent, Response: end, Failed: true}},
		}[c.want]

		if got := TruncateRequests([]Request{c.request}, end); !slices.Equal(got, want) {
			t.Errorf("%s: got %+v, want %+v", name, got, want)
		}
	}
}

func TestAvailabilityTarget_EvaluatesWholeDayAndNamesAssumption(t *testing.T) {
	const day = 86_400
	for _, c := range []struct {
		seconds float64
		served  int
		want    string
	}{
		{day, day - 86, Met},
		{day, day - 87, Missed},
		{day - 1, day, NotTested},
	} {
		a := &Availability{Seconds: c.seconds, Due: day, Served: c.served}
		got := a.availabilityTarget(15)
		if got.Verdict != c.want {
			t.Errorf("%d proofs served in %v s gave %q, want %q", c.served, c.seconds, got.Verdict, c.want)
		}
		if want := "assuming the scenario's 15 faults"; c.want != NotTested && !strings.Contains(got.Of, want) {
			t.Errorf("the figure is described as %q, want %q in it", got.Of, want)
		}
	}
}
