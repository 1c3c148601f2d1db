package sim

import (
	"testing"
	"time"

	"github.com/bizra/bizra/test/kit/check"
)

// TestMeasures_IgnoreEarlierCertificates: a restarted node reports an old certificate again. This does not count as a
// measurement.
func TestMeasures_IgnoreEarlierCertificates(t *testing.T) {
	check.E2E(t)

	withTestbed(t, nil, func(t *testing.T, w *testbed) {
		w.awaitAttested(t, 20*time.Second, "a", w.mustSubmit(t, "a", 1))
		w.sleepAndAudit(t, 10*time.Second) // everything is certified
		m := newMeasurements()
		m.begin(w)
		n := w.Nodes("b")[0]
		if err := n.Stop(); err != nil {
			t.Fatal(err)
		}
		if err := n.Start(t.Context()); err != nil {
			t.Fatal(err)
		}

		w.sleepAndAudit(t, time.Minute)
		if count := m.countCertificates(); count != 0 || len(m.laggingNodes()) > 0 {
			t.Errorf("%d certificates were measured where none was made", count)
		}

		w.awaitAttested(t, 20*time.Second, "a", w.mustSubmit(t, "a", 1))
		if m.countCertificates() == 0 {
			t.Error("a certificate was not measured")
		}
	})
}
