package report

import (
	"slices"
	"testing"
	"time"
)

// TestAvailability_MeasuresKnownOutage measures a day in which two regions get a proof in turn, one each second. The
// second region loses all requests from noon on, for a while. Receipts take a second and certificates two.
func TestAvailability_MeasuresKnownOutage(t *testing.T) {
	const day, noon = 86_400, 43_200
	for _, c := range []struct {
		outage, served int // in seconds, and in proofs
		recovery       []float64
		up, back       string
	}{
		{168, day - 86, []float64{171}, Met, Met},
		{170, day - 87, []float64{173}, Missed, Met},
		{298, day - 151, []float64{301}, Missed, Missed},
		{noon, day - noon/2 - 2, nil, Missed, Missed},
	} {
		regions := make([][]Request, 2)
		for s := range day {
			if at := time.Duration(s) * time.Second; s%2 == 0 || s < noon || s >= noon+c.outage {
				regions[s%2] = append(regions[s%2], Request{1, at, at + time.Second, at + 2*time.Second})
			}
		}

		// Two receipts are late. Of their certificates, one is late and one never comes. A third certificate is late,
		// too.
		regions[0][0], regions[1][0] = Request{1, 0, 6 * time.Second, 31 * time.Second}, Request{1, 0, 6 * time.Second, 0}
		regions[0][1].Certificate = time.Minute
		a := &Availability{Seconds: day, Due: day}
		a.Measure(regions, []time.Duration{noon * time.Second})
		if a.Served != c.served || a.Attested != c.served-1 || !slices.Equal(a.RecoverySeconds, c.recovery) || a.Unrecovered != 1-len(c.recovery) {
			t.Errorf("an outage of %d s gives %+v, want %+v", c.outage, a, c)
		}
		if got := a.targets(); got[0].Verdict != c.up || got[1].Verdict != c.back {
			t.Errorf("an outage of %d s gives %+v, want %s and %s", c.outage, got, c.up, c.back)
		}

		a.Seconds--
		if got := a.targets(); got[0].Verdict != NotTested || got[1].Verdict != c.back {
			t.Errorf("less than a day gives %+v, want a verdict on recovery alone", got)
		}
	}
}

func TestAvailability_RecoveryIsMetOnlyIfEveryOutageWasTimed(t *testing.T) {
	requests := [][]Request{
		{{Proofs: 1, Sent: 2 * time.Second, Receipt: 3 * time.Second, Certificate: 4 * time.Second}},
	}
	for _, c := range []struct {
		outages []time.Duration
		want    string
	}{
		{nil, NotTested},
		{[]time.Duration{time.Second}, Met},
		{[]time.Duration{time.Second, 3 * time.Second}, NotTested},
	} {
		a := &Availability{Seconds: 5, Due: 1}
		a.Measure(requests, c.outages)
		if got := a.recoveryTarget().Verdict; got != c.want {
			t.Errorf("outages at %v and one request at 2 s gave %q, want %q", c.outages, got, c.want)
		}
	}
}
