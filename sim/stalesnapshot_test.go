package sim

import (
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/federation"
)

func (w *World) wantCertificate(t *testing.T, origin string) {
	t.Helper()
	w.attested(t, 5*time.Minute, origin, w.submit(t, origin, 1))
}

func prunedVoters(regions int) func(*Config) {
	return func(c *Config) {
		pruningRegions(regions)(c)
		c.Members = 0
		c.NoMemo = true
	}
}

// The only snapshot of a is certified by a alone, and the next certificate needs c.
func TestAPrunedFounderAddsRegionsWithoutAPause(t *testing.T) {
	bubble(t, prunedVoters(1), func(t *testing.T, w *World) {
		w.attested(t, time.Minute, "a", w.submit(t, "a", 1))
		w.outliveATile(t, 6)

		for _, name := range []string{"b", "c", "d"} {
			region := w.newcomer(name)
			w.agree(t, func(d *federation.Document) { d.Regions = append(d.Regions, region) })
			w.join(t, name)
			if name != "b" {
				w.wantCertificate(t, "a")
			}
		}

		// So far a, b and c were a quorum, so d may still be importing the snapshot.
		noError(t, w.Nodes("b")[0].Stop())
		w.attested(t, time.Minute, "a", w.submit(t, "a", 1))
		noError(t, start(w.Nodes("b")))

		w.wantAllPrunedWithoutAlarm(t)
	})
}

// All are honest. Region c is away for a week. Meanwhile d leaves, and a changes its keys.
func TestARegionThatWasAwayDuringTwoChangesOfKeys(t *testing.T) {
	bubble(t, prunedVoters(4), func(t *testing.T, w *World) {
		w.attested(t, time.Minute, "a", w.submit(t, "a", 1))
		noError(t, w.Nodes("c")[0].Stop())
		w.outliveATile(t, 6)
		w.agree(t, func(d *federation.Document) { d.RemoveRegion("d") })
		w.agree(t, func(d *federation.Document) { w.newKeys(t, d, "a") })
		noError(t, start(w.Nodes("c")))
		w.wantCertificate(t, "a")
	})
}

// Region c is away for a week, and d lies: it votes on documents, but withholds its cosignatures. It asks for new keys,
// and so does b. Then c returns, and d stops. From then on there is only one fault, even if b has lost its mirror.
func TestALiarRetiresTheSignersOfASnapshot(t *testing.T) {
	for name, losesMirror := range map[string]bool{"b has its mirror": false, "b has only its votes": true} {
		t.Run(name, func(t *testing.T) {
			bubble(t, prunedVoters(4), func(t *testing.T, w *World) {
				w.attested(t, time.Minute, "a", w.submit(t, "a", 1))
				noError(t, w.Nodes("c")[0].Stop())
				w.outliveATile(t, 6)

				w.MakeByzantine("d").silent.Store(true)
				w.agree(t, func(d *federation.Document) { w.newKeys(t, d, "d") })
				w.agree(t, func(d *federation.Document) { w.newKeys(t, d, "b") })

				noError(t, w.Nodes("d")[0].Stop())
				if losesMirror {
					noError(t, loseMirrorOfA(t.Context(), w.Nodes("b")[0]))
				}
				noError(t, start(w.Nodes("c")))

				w.wantCertificate(t, "a")
				w.wantCertificate(t, "b")
				w.agree(t, func(d *federation.Document) { d.RemoveRegion("d") })
			})
		})
	}
}
